// Requests to the admin API of the node that served this page.  SPDX-License-Identifier: Apache-2.0
// docs/API.md lists the endpoints.

export class ApiError extends Error
{
    constructor(status, text)
    {
        super(text);
        this.status = status; // 0: the node does not answer
    }
}

// What the API answers with one word.
const words = {
    TRY_LATER :
        'The data cannot be reached at the moment. The overview shows whether nodes are missing.',
    BACK_PRESSURE_REJECTED : 'The node has too much to do at the moment. Try again.',
    CONFLICT : 'Somebody else changed this at the same time. Try again.',
    TOO_LARGE : 'The message is too large.',
    EXCEED_LIMIT : 'This is more than a limit of the tenant allows.',
};

// Called when a request shows that nobody is signed in any more.
let onSignedOut = () => {};
export function whenSignedOut(f)
{
    onSignedOut = f;
}

// Called for each JSON answer, with its path and the nodes that are missing in it.
let onAnswer = () => {};
export function whenAnswered(f)
{
    onAnswer = f;
}

function headersOf(parameters)
{
    // Another site cannot send the first header.  Browsers cannot send UTF-8 in headers: hence the encoding.
    const headers = {'X-Bilrost-Console' : '1', header_encoding : 'percent'};
    for (const [name, value] of Object.entries(parameters ?? {})) {
        if (value === undefined)
            // without client_id, a request may mean all clients
            throw new Error(`${name} has no value`);
        if (value !== null)
            headers[name] = encodeURIComponent(value);
    }
    return headers;
}

async function request(method, path, parameters, body, signal)
{
    const send = {
        method,
        headers : headersOf(parameters),
        cache : 'no-store',
        credentials : 'same-origin',
        signal
    };
    if (body !== undefined && body !== null)
        send.body =
            typeof body === 'string' || body instanceof Uint8Array ? body : JSON.stringify(body);
    let reply;
    try {
        reply = await fetch(path, send);
    } catch (e) {
        if (e.name === 'AbortError')
            throw e;
        throw new ApiError(0, `The node at ${location.host} does not answer.`);
    }
    if (reply.ok)
        return reply;
    const text = (await reply.text()).trim();
    if (reply.status === 401 && path !== '/console/session')
        onSignedOut();
    throw new ApiError(reply.status,
                       words[text] || text || `The node answers with status ${reply.status}.`);
}

// headers: the parameters of the endpoint; null leaves one out.  body: text, bytes, or an object that becomes JSON.
// Returns parsed JSON, or text.  Throws an ApiError with the sentence of the node.
export async function api(method, path, headers, body)
{
    const reply = await request(method, path, headers, body);
    const text = await reply.text();
    if (!reply.headers.get('Content-Type')?.startsWith('application/json'))
        return text;
    const answer = JSON.parse(text);
    onAnswer(path, answer?.incomplete ?? []);
    return answer;
}

// Reads an answer that has one JSON object per line, as GET /trace, until it ends or `signal` aborts it.
export async function stream(path, headers, onLine, signal)
{
    const reply = await request('GET', path, headers, null, signal);
    const reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = '';;) {
        const {value, done} = await reader.read();
        if (done)
            return;
        const lines = (rest + value).split('\n');
        rest = lines.pop();
        for (const line of lines)
            if (line.trim())
                onLine(JSON.parse(line));
    }
}

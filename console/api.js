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

// Called when a request shows that nobody is signed in any more, with the sentence of the node.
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

// Called with the sentence of a node about a change that it has made, but that may not do what was meant.
let onWarning = () => {};
export function whenWarned(f)
{
    onWarning = f;
}

function decoded(text)
{
    try {
        return decodeURIComponent(text);
    } catch {
        return text; // the node has shortened a name within a character
    }
}

function encodedPairs(parameters)
{
    return Object.entries(parameters ?? {}).flatMap(([ name, value ]) => {
        if (value === undefined)
            // without client_id, a request may mean all clients
            throw new Error(`${name} has no value`);
        return value === null ? [] : [ [ name, encodeURIComponent(value) ] ];
    });
}

async function send(url, options, headers)
{
    try {
        // Another site cannot send X-Bilrost-Console.
        return await fetch(url, {...options, headers : {...headers, 'X-Bilrost-Console' : '1'}});
    } catch (e) {
        if (e.name === 'AbortError')
            throw e;
        throw new ApiError(0, `The node at ${location.host} does not answer.`);
    }
}

// As in src/other-programs/ctl/core/call.c: parameters go in the query.  If a proxy drops it, the node refuses the request.  It gets
// headers only if it has repeated req_id, which proves that no proxy drops names with underscores.
let usesHeaders = false;
const QUERY_IS_LOST = /^parameters of the query are missing/;
// A proxy may pass a request to another node than the one that served this page.
const NODE_IS_TOO_OLD = /^\w+ \S+ has no header Req-Id/i;

async function sendWithParameters(path, options, pairs)
{
    if (pairs.length === 0)
        return send(path, options);
    if (!usesHeaders) {
        const req_id = String(Math.floor(Math.random() * Number.MAX_SAFE_INTEGER));
        const reply = await send(`${path}?${pairs.map((pair) => pair.join('=')).join('&')}`, options,
                                 {req_id, 'Req-Id' : req_id, 'Bilrost-Parameters' : pairs.length});
        const refusal = reply.status === 400 ? await reply.clone().text() : '';
        if (NODE_IS_TOO_OLD.test(refusal))
            throw new ApiError(400, 'Nothing was done: the node is older than 0.3.0.');
        if (!QUERY_IS_LOST.test(refusal))
            return reply;
        if (reply.headers.get('req_id') !== req_id)
            throw new ApiError(400, 'A proxy drops the query, and also headers with underscores.');
        usesHeaders = true;
    }
    return send(path, options, {...Object.fromEntries(pairs), header_encoding : 'percent'});
}

async function request(method, path, parameters, body, signal)
{
    const options = {method, cache : 'no-store', credentials : 'same-origin', signal};
    if (body !== undefined && body !== null)
        options.body =
            typeof body === 'string' || body instanceof Uint8Array ? body : JSON.stringify(body);
    const reply = await sendWithParameters(path, options, encodedPairs(parameters));
    // The sign-in page of a proxy has status 200.  The HTTP server of a node refuses a long body without these headers.
    if (!reply.headers.has('req_id') && !reply.headers.has('Bilrost-Length') &&
        (reply.ok || reply.headers.get('Content-Type') !== 'text/plain')) {
        const advice = reply.ok || reply.status === 401 ? ' Reload the page to sign in there again.' : '';
        throw new ApiError(0, `A proxy answers with status ${reply.status} in place of the node.${advice}`);
    }
    if (method !== 'GET' && reply.headers.has('Bilrost-Warning'))
        onWarning(decoded(reply.headers.get('Bilrost-Warning')));
    if (reply.ok)
        return reply;
    const text = (await reply.text()).trim();
    if (reply.status === 401 && path !== '/console/session')
        onSignedOut(text);
    throw new ApiError(reply.status,
                       words[text] || text || `The node answers with status ${reply.status}.`);
}

// parameters: those of the endpoint; null leaves one out.  body: text, bytes, or an object that becomes JSON.
// Returns parsed JSON, or text.  Throws an ApiError with the sentence of the node.
export async function api(method, path, parameters, body)
{
    // Behind a proxy that hangs, a page would show its last figures for ever.
    const deadline = method === 'GET' ? AbortSignal.timeout(30000) : undefined;
    const reply = await request(method, path, parameters, body, deadline);
    const text = await reply.text();
    if (!reply.headers.get('Content-Type')?.startsWith('application/json'))
        return text;
    const answer = JSON.parse(text);
    onAnswer(path, answer?.incomplete ?? []);
    return answer;
}

// Reads an answer that has one JSON object per line, as GET /trace, until it ends or `signal` aborts it.
export async function stream(path, parameters, onLine, signal)
{
    const reply = await request('GET', path, parameters, null, signal);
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

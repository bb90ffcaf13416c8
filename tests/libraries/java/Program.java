// The arguments and the output of the programs in Java.  SPDX-License-Identifier: Apache-2.0
import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;

record Program(String role, int version, int qos, String clientId, String topic, String[] urls) {
    static final int KEEP_ALIVE_SEC = 10;
    static final long SESSION_EXPIRY_SEC = 3600;
    static final int RECONNECT_DELAY_MSEC_MAX = 8000;
    static final int PUBLISH_INTERVAL_MSEC = 500;

    interface Publisher {
        void publish(byte[] payload) throws Exception;
    }

    static Program parse(String[] args) {
        return new Program(args[0], Integer.parseInt(args[1]), Integer.parseInt(args[2]), args[3], args[4], args[5].split(","));
    }

    boolean isPublisher() {
        return role.equals("publisher");
    }

    boolean isClean() {
        return role.equals("clean");
    }

    long sessionExpirySec() {
        if (isClean()) {
            return 0;
        }
        return SESSION_EXPIRY_SEC;
    }

    URI firstUrl() {
        return URI.create(urls[0]);
    }

    void publishForever(Publisher publisher) throws InterruptedException {
        for (int number = 0; ; number++) {
            byte[] payload = (clientId + " " + number).getBytes(StandardCharsets.UTF_8);
            try {
                publisher.publish(payload);
                print(payload);
            } catch (Exception error) {
                System.err.println("publish " + number + ": " + error);
            }
            Thread.sleep(PUBLISH_INTERVAL_MSEC);
        }
    }

    static void print(byte[] payload) {
        System.out.println(new String(payload, StandardCharsets.UTF_8));
    }

    static void awaitEndOfInput() throws IOException {
        System.in.readAllBytes();
    }
}

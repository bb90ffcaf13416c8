// Eclipse Paho Java for MQTT 3.  SPDX-License-Identifier: Apache-2.0
import org.eclipse.paho.client.mqttv3.IMqttDeliveryToken;
import org.eclipse.paho.client.mqttv3.MqttAsyncClient;
import org.eclipse.paho.client.mqttv3.MqttCallbackExtended;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttException;
import org.eclipse.paho.client.mqttv3.MqttMessage;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

record Paho3(Program program, MqttAsyncClient client) implements MqttCallbackExtended {
    static MqttConnectOptions options(Program program) {
        var options = new MqttConnectOptions();
        options.setServerURIs(program.urls());
        options.setMqttVersion(MqttConnectOptions.MQTT_VERSION_3_1_1);
        options.setCleanSession(program.isClean());
        options.setKeepAliveInterval(Program.KEEP_ALIVE_SEC);
        options.setAutomaticReconnect(true);
        options.setMaxReconnectDelay(Program.RECONNECT_DELAY_MSEC_MAX);
        return options;
    }

    public static void main(String[] args) throws Exception {
        var program = Program.parse(args);
        var client = new MqttAsyncClient(program.urls()[0], program.clientId(), new MemoryPersistence());
        client.setCallback(new Paho3(program, client));
        client.connect(options(program)).waitForCompletion();

        if (program.isPublisher()) {
            program.publishForever(payload -> client.publish(program.topic(), payload, program.qos(), false).waitForCompletion());
        }
        Program.awaitEndOfInput();
    }

    @Override
    public void connectComplete(boolean isReconnect, String url) {
        System.err.println("connected to " + url);
        if (program.isPublisher()) {
            return;
        }

        try {
            client.subscribe(program.topic(), program.qos());
        } catch (MqttException error) {
            System.err.println("subscribe: " + error);
        }
    }

    @Override
    public void messageArrived(String topic, MqttMessage message) {
        Program.print(message.getPayload());
    }

    @Override
    public void connectionLost(Throwable cause) {
        System.err.println("disconnected: " + cause);
    }

    @Override
    public void deliveryComplete(IMqttDeliveryToken token) {}
}

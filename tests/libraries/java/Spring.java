// The channel adapters of Spring Integration, over Paho Java.  SPDX-License-Identifier: Apache-2.0
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.integration.channel.DirectChannel;
import org.springframework.integration.config.EnableIntegration;
import org.springframework.integration.mqtt.core.DefaultMqttPahoClientFactory;
import org.springframework.integration.mqtt.inbound.AbstractMqttMessageDrivenChannelAdapter;
import org.springframework.integration.mqtt.inbound.MqttPahoMessageDrivenChannelAdapter;
import org.springframework.integration.mqtt.inbound.Mqttv5PahoMessageDrivenChannelAdapter;
import org.springframework.integration.mqtt.outbound.AbstractMqttMessageHandler;
import org.springframework.integration.mqtt.outbound.MqttPahoMessageHandler;
import org.springframework.integration.mqtt.outbound.Mqttv5PahoMessageHandler;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.GenericMessage;

@SuppressWarnings("removal") // Spring has deprecated these adapters, but they are what existing programs use.
@EnableIntegration
final class Spring {
    public static void main(String[] args) throws Exception {
        var program = Program.parse(args);
        var context = new AnnotationConfigApplicationContext();
        context.register(Spring.class);

        if (program.isPublisher()) {
            publish(program, context);
        } else {
            work(program, context);
        }
    }

    private static void publish(Program program, AnnotationConfigApplicationContext context) throws Exception {
        AbstractMqttMessageHandler<?, ?> adapter;
        if (program.version() == 5) {
            adapter = new Mqttv5PahoMessageHandler(Paho5.options(program), program.clientId());
        } else {
            adapter = new MqttPahoMessageHandler(program.clientId(), factory(program));
        }
        adapter.setDefaultTopic(program.topic());
        adapter.setDefaultQos(program.qos());

        context.registerBean(AbstractMqttMessageHandler.class, () -> adapter);
        context.refresh();
        adapter.start();
        program.publishForever(payload -> adapter.handleMessage(new GenericMessage<>(payload)));
    }

    private static void work(Program program, AnnotationConfigApplicationContext context) throws Exception {
        var channel = new DirectChannel();
        channel.subscribe(Spring::handle);

        AbstractMqttMessageDrivenChannelAdapter<?, ?> adapter;
        if (program.version() == 5) {
            adapter = new Mqttv5PahoMessageDrivenChannelAdapter(Paho5.options(program), program.clientId(), program.topic());
        } else {
            adapter = new MqttPahoMessageDrivenChannelAdapter(program.clientId(), factory(program), program.topic());
        }
        adapter.setQos(program.qos());
        adapter.setOutputChannel(channel);

        context.registerBean(AbstractMqttMessageDrivenChannelAdapter.class, () -> adapter);
        context.refresh();
        Program.awaitEndOfInput();
        System.exit(0);
    }

    private static void handle(Message<?> message) {
        // The adapter for MQTT 3 converts payloads to strings, and that for MQTT 5 does not.
        if (message.getPayload() instanceof byte[] bytes) {
            Program.print(bytes);
        } else {
            System.out.println(message.getPayload());
        }
    }

    private static DefaultMqttPahoClientFactory factory(Program program) {
        var factory = new DefaultMqttPahoClientFactory();
        factory.setConnectionOptions(Paho3.options(program));
        factory.setPersistence(new MemoryPersistence());
        return factory;
    }
}

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.io.PrintStream;
import java.time.Duration;
import java.util.HexFormat;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Kafka's own consumer. For each topic that a line of its input names, it prints all records as a line of JSON. */
final class Reader {
  public static void main(String[] servers) {
    Map<String, Object> settings = Map.of("bootstrap.servers", servers[0], "fetch.max.wait.ms", 10);
    var out = new PrintStream(System.out, true, UTF_8);
    try (var topics = new Scanner(System.in, UTF_8)) {
      while (topics.hasNextLine()) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer())) {
          out.println(read(consumer, topics.nextLine()));
        }
      }
    }
  }

  private static ArrayNode read(KafkaConsumer<String, byte[]> consumer, String topic) {
    var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
    consumer.assign(partitions);
    consumer.seekToBeginning(partitions);
    var ends = consumer.endOffsets(partitions);
    var all = JsonNodeFactory.instance.arrayNode();
    while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
      for (var record : consumer.poll(Duration.ofMillis(50))) {
        var one = all.addObject().put("partition", record.partition()).put("key", record.key());
        one.put("body", record.value() == null ? null : HexFormat.of().formatHex(record.value()));
        var headers = one.putObject("headers");
        record.headers().forEach(header -> headers.put(header.key(), new String(header.value(), UTF_8)));
      }
    }
    return all;
  }
}

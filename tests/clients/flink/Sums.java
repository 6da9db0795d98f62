// A stateful Flink job: adds up the numbers below 100,000 by their last digit, and writes the ten sums to /shared/sums.
// A number that is lost or counted twice leaves a sum missing or wrong.

import java.io.File;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichFlatMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringEncoder;
import org.apache.flink.api.common.state.ReducingState;
import org.apache.flink.api.common.state.ReducingStateDescriptor;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

public class Sums {
    static final long NUMBERS = 100_000;
    static final long DIGITS = 10;

    public static void main(String[] arguments) throws Exception {
        var flink = StreamExecutionEnvironment.getExecutionEnvironment();
        var sink = FileSink.forRowFormat(new Path("file:///shared/sums"), new SimpleStringEncoder<String>());
        flink.fromSequence(0, NUMBERS - 1)
            .map(Sums::throttle)
            .keyBy(number -> number % DIGITS)
            .flatMap(new Sum())
            .sinkTo(sink.build());
        flink.execute("sums");
    }

    // Until the test creates the file, the input lasts for over an hour. So the job cannot end before the fault.
    static Long throttle(Long number) throws InterruptedException {
        if (!new File("/shared/full-speed").exists()) {
            Thread.sleep(100);
        }
        return number;
    }

    public static class Sum extends RichFlatMapFunction<Long, String> {
        private transient ReducingState<Long> count;
        private transient ReducingState<Long> sum;

        @Override
        public void open(OpenContext context) {
            count = total("count");
            sum = total("sum");
        }

        private ReducingState<Long> total(String name) {
            return getRuntimeContext().getReducingState(new ReducingStateDescriptor<>(name, Long::sum, Long.class));
        }

        @Override
        public void flatMap(Long number, Collector<String> output) throws Exception {
            count.add(1L);
            sum.add(number);
            if (count.get() >= NUMBERS / DIGITS) {
                output.collect(number % DIGITS + " " + sum.get());
            }
        }
    }
}

import java.util.concurrent.*;
import org.junit.runner.*;

/** Runs each test of these classes with a time limit, and prints its result as `go test` does. */
public class Run {
    /** Some tests expect a publish's refusal during their next call. If it comes before that, they have judged nothing, and run again. */
    static Result run(Request test, int tries) {
        Result result = new JUnitCore().run(test);
        String early = "(?s)\\S*AlreadyClosedException.*reply-code=406.*publishAndSync.*";
        boolean wasEarly = result.getFailures().stream().anyMatch(failure -> failure.getTrace().matches(early));
        return wasEarly && tries > 1 ? run(test, tries - 1) : result;
    }

    public static void main(String[] names) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        for (String name : names) {
            Class<?> tests = Class.forName("com.rabbitmq.client.test.functional." + name);
            for (Description test : Request.aClass(tests).getRunner().getDescription().getChildren()) {
                // They need rabbitmqctl, and the first would leave a queue behind that fails 25 others.
                if (test.getMethodName().matches("restartingExpiry|impersonatedUserId")) continue;
                Future<Result> result = threads.submit(() -> run(Request.method(tests, test.getMethodName()), 3));
                String verdict = "FAIL";
                try {
                    result.get(600, TimeUnit.SECONDS).getFailures().forEach(failure -> System.out.println(failure.getTrimmedTrace()));
                    verdict = result.get().wasSuccessful() ? "PASS" : verdict;
                } catch (TimeoutException late) {
                    result.cancel(true);
                }
                System.out.printf("%n--- %s: %s.%s%n", verdict, name, test.getMethodName());
            }
        }
        System.exit(0);
    }
}

// SPDX-License-Identifier: Apache-2.0
package suite;

import java.util.*;
import java.util.function.*;
import org.mockito.*;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Stands in for an object of Kafka's broker. Methods are known only by name, since their types differ between Kafka's
 * versions. A call of any other method ends the test as not applicable.
 */
final class Stub {
    private final Map<String, Function<Object[], Object>> answers = new HashMap<>();

    /** The answer gets the call's arguments. If it returns a Stub, that takes the method's return type. */
    Stub on(String method, Function<Object[], Object> answer) {
        answers.put(method, answer);
        return this;
    }

    Stub returns(String method, Object value) {
        return on(method, arguments -> value);
    }

    Stub runs(String method, Runnable action) {
        return on(method, arguments -> {
            action.run();
            return null;
        });
    }

    <T> T as(Class<T> type) {
        return Mockito.mock(type, Mockito.withSettings().mockMaker(MockMakers.SUBCLASS).stubOnly().defaultAnswer(call -> {
            String name = call.getMethod().getName();
            if (name.equals("toString") || name.contains("$default$")) return Mockito.RETURNS_DEFAULTS.answer(call);
            if (!answers.containsKey(name)) throw RunningTest.notApplicable(RunningTest.INTERNALS + ": " + type.getSimpleName() + "." + name);
            return convert(answers.get(name).apply(call.getArguments()), call.getMethod().getReturnType());
        }));
    }

    private static Object convert(Object value, Class<?> type) {
        if (value instanceof Stub stub) return stub.as(type);
        if (value instanceof Optional<?> optional && type == scala.Option.class) return scala.Option.apply(optional.orElse(null));
        if (value instanceof List<?> list && type == scala.collection.Seq.class) return CollectionConverters.asScala(list);
        if (value instanceof Map<?, ?> map && type == Properties.class) {
            Properties properties = new Properties();
            properties.putAll(map);
            return properties;
        }
        return value;
    }
}

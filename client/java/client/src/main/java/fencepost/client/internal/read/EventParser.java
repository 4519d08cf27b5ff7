package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

/**
 * Parses one stream of server-sent events incrementally, from pieces of any size, and passes each complete message to
 * a {@link Subscriber}. A message consists of "name: value" lines, and ends with an empty line. If the stream breaks
 * off within a message, that message is never passed on.
 */
final class EventParser {
    private static final int MAX_MESSAGE_BYTES = 1 << 20;

    private final Subscriber subscriber;
    private final ByteArrayOutputStream line = new ByteArrayOutputStream();
    private final Map<String, String> fields = new HashMap<>();
    private int messageBytes;

    EventParser(Subscriber subscriber) {
        this.subscriber = subscriber;
    }

    void feed(byte[] bytes) {
        for (byte b : bytes) {
            messageBytes++;
            if (messageBytes > MAX_MESSAGE_BYTES) {
                throw new FencepostException("an event is too long to be fencepost's: the limit is " + MAX_MESSAGE_BYTES + " bytes");
            }
            if (b == '\n') {
                takeLine(line.toString(StandardCharsets.UTF_8));
                line.reset();
            } else if (b != '\r') {
                line.write(b);
            }
        }
    }

    /** Handles one line: it stores a field, or completes the message if the line is empty. Other lines are ignored. */
    private void takeLine(String text) {
        int colon = text.indexOf(':');
        if (colon > 0) {
            String name = text.substring(0, colon);
            // As the format of server-sent events requires, drop one space after the colon, and join repeated "data"
            // lines with line breaks. For any other repeated field, the last value wins.
            String value = text.substring(text.startsWith(" ", colon + 1) ? colon + 2 : colon + 1);
            fields.merge(name, value, (before, next) -> name.equals("data") ? before + "\n" + next : next);
        } else if (text.isEmpty()) {
            subscriber.take(fields.get("event"), fields.get("id"), fields.get("data"));
            fields.clear();
            messageBytes = 0;
        }
    }
}

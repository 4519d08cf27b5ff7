package fencepost.client.internal.http;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/**
 * Parses one HTTP/1.1 response incrementally, from pieces of any size. Its errors never quote the response, because a
 * proxy's error page could show our credentials.
 */
final class ResponseParser {
    private static final int MAX_HEAD_BYTES = 64 << 10;
    private static final int MAX_BODY_BYTES = 16 << 20;

    /**
     * What the parser expects next. BODY is a body with a Content-Length, and BODY_UNTIL_CLOSE is one that ends when
     * the server closes the connection. In a chunked body, each chunk has a CHUNK_SIZE line, its data (CHUNK), and a
     * line break (CHUNK_END). TRAILERS are the header lines after the last chunk.
     */
    private enum State { STATUS, HEADERS, BODY, BODY_UNTIL_CLOSE, CHUNK_SIZE, CHUNK, CHUNK_END, TRAILERS, DONE }

    private final StringBuilder line = new StringBuilder();
    private final Map<String, String> headers = new HashMap<>();
    private final ByteArrayOutputStream body = new ByteArrayOutputStream(256);
    private State state = State.STATUS;
    private int status;
    private boolean keepAlive;
    /** How many bytes of status, header and chunk lines were read since the last body byte. MAX_HEAD_BYTES limits it. */
    private int lineBytes;
    /** How many bytes of the body, or of the current chunk, are still to come. */
    private long missing;

    /** Parses the first {@code length} bytes of the array as the next piece of the response. */
    void feed(byte[] bytes, int length) throws IOException {
        int position = 0;
        while (position < length) {
            switch (state) {
                case BODY, BODY_UNTIL_CLOSE, CHUNK -> position += feedBody(bytes, position, length - position);
                case DONE -> {
                    keepAlive = false; // extra bytes after the response make the connection unfit for reuse
                    return;
                }
                default -> feedLine(bytes[position++]);
            }
        }
    }

    /** Handles the server's closing of the connection. That is an error unless the body is one that ends at the close. */
    void endOfStream() throws IOException {
        keepAlive = false;
        if (state != State.BODY_UNTIL_CLOSE) {
            throw new EOFException("the connection was closed before the answer was complete");
        }
        state = State.DONE;
    }

    /** Returns whether the status line and all headers have been parsed. */
    boolean hasHead() {
        return state != State.STATUS && state != State.HEADERS;
    }

    boolean done() {
        return state == State.DONE;
    }

    /** Returns whether the response is complete, and its connection can carry another request. */
    boolean reusable() {
        return done() && keepAlive;
    }

    /** Returns the status and the headers, with the part of the body that has arrived since the last call. */
    Answer take() {
        Answer answer = new Answer(status, headers, body.toByteArray());
        body.reset();
        return answer;
    }

    /** Appends bytes to the body, up to the end of the body or the chunk, and returns how many it has consumed. */
    private int feedBody(byte[] bytes, int offset, int available) throws IOException {
        int count = (int) Math.min(available, missing);
        body.write(bytes, offset, count);
        if (body.size() > MAX_BODY_BYTES) {
            throw new IOException("the answer is too long to be fencepost's: it has at least " + body.size()
                    + " bytes, and the limit is " + MAX_BODY_BYTES);
        }
        lineBytes = 0;
        missing -= count;
        if (missing == 0) {
            state = state == State.CHUNK ? State.CHUNK_END : State.DONE;
        }
        return count;
    }

    /** Adds a byte to the current line, and interprets the line once it is complete. */
    private void feedLine(byte b) throws IOException {
        lineBytes++;
        if (lineBytes > MAX_HEAD_BYTES) {
            throw new IOException("the answer's headers are longer than the limit of " + MAX_HEAD_BYTES + " bytes");
        }
        if (b != '\n') {
            line.append((char) (b & 0xff));
            return;
        }
        String text = line.toString().strip();
        line.setLength(0);
        switch (state) {
            case STATUS -> statusLine(text);
            case HEADERS -> headerLine(text);
            case CHUNK_SIZE -> {
                // The size is hexadecimal, and may be followed by extensions after a semicolon. Size 0 marks the last
                // chunk.
                missing = number(text.split(";", -1)[0].strip(), 16);
                state = missing == 0 ? State.TRAILERS : State.CHUNK;
            }
            case CHUNK_END -> {
                require(text.isEmpty());
                state = State.CHUNK_SIZE;
            }
            // The remaining state is TRAILERS. They are ignored, and an empty line ends them.
            default -> state = text.isEmpty() ? State.DONE : State.TRAILERS;
        }
    }

    private void statusLine(String text) throws IOException {
        // In a line such as "HTTP/1.1 200 OK", the status is at the positions 9 to 11.
        require(text.startsWith("HTTP/1.") && text.length() >= 12);
        status = (int) number(text.substring(9, 12), 10);
        keepAlive = text.startsWith("HTTP/1.1");
        headers.clear();
        state = State.HEADERS;
    }

    private void headerLine(String text) throws IOException {
        if (text.isEmpty()) {
            endHead();
            return;
        }
        int colon = text.indexOf(':');
        require(colon > 0);
        headers.put(text.substring(0, colon).toLowerCase(Locale.ROOT), text.substring(colon + 1).strip());
    }

    /** Decides from the status and the headers how the body is delimited. */
    private void endHead() throws IOException {
        keepAlive &= !headers.getOrDefault("connection", "").toLowerCase(Locale.ROOT).contains("close");
        if (status < 200) {
            state = State.STATUS; // a 1xx is an interim response, and the real one follows
        } else if (status == 204 || status == 304) {
            state = State.DONE;
        } else if (headers.containsKey("transfer-encoding")) {
            require(headers.get("transfer-encoding").equalsIgnoreCase("chunked"));
            state = State.CHUNK_SIZE;
        } else if (headers.containsKey("content-length")) {
            missing = number(headers.get("content-length"), 10);
            state = missing == 0 ? State.DONE : State.BODY;
        } else {
            missing = Long.MAX_VALUE;
            state = State.BODY_UNTIL_CLOSE;
        }
    }

    private static long number(String text, int radix) throws IOException {
        try {
            long number = Long.parseLong(text, radix);
            require(number >= 0);
            return number;
        } catch (NumberFormatException e) {
            throw malformed();
        }
    }

    private static void require(boolean wellFormed) throws IOException {
        if (!wellFormed) {
            throw malformed();
        }
    }

    private static IOException malformed() {
        return new IOException("the answer is not HTTP/1.1");
    }
}

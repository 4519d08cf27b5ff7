/** One message of the server-sent events with which a node answers a watch. */
export interface StreamMessage {
  event?: string;
  id?: string;
  data?: string;
}

const MAX_MESSAGE_LENGTH = 1 << 20;

/** Parses server-sent events from chunks of text. It yields only complete messages. */
export class StreamParser {
  /** The incomplete line at the end of the last chunk. */
  #rest = "";
  #message: StreamMessage = {};

  /** Takes the next chunk, and yields the messages that it completes. */
  *push(text: string): Generator<StreamMessage> {
    const lines = (this.#rest + text).split("\n");
    this.#rest = lines.pop() ?? "";
    for (const line of lines) {
      // A line is "field: value". Several data lines are joined, an empty line ends the message, and others are
      // ignored.
      const [, field, value = ""] = /^(event|id|data): ?(.*?)\r?$/s.exec(line) ?? [];
      if (field === "event" || field === "id") this.#message[field] = value;
      else if (field === "data")
        this.#message.data = this.#message.data === undefined ? value : `${this.#message.data}\n${value}`;
      else if (line === "" || line === "\r") {
        yield this.#message;
        this.#message = {};
      }
    }
    const length = this.#rest.length + (this.#message.data?.length ?? 0);
    if (length > MAX_MESSAGE_LENGTH) {
      throw new Error(
        `an event is too long to be fencepost's: it has at least ${length} characters, and the limit is ${MAX_MESSAGE_LENGTH}`,
      );
    }
  }
}

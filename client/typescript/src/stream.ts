/** One message of a stream of server-sent events. */
export interface StreamMessage {
  event?: string;
  id?: string;
  data?: string;
}

const MAX_MESSAGE_LENGTH = 1 << 20;

/** Parses server-sent events from pieces of text. A message that is cut off never comes out. */
export class StreamParser {
  #rest = "";
  #message: StreamMessage = {};

  *push(text: string): Generator<StreamMessage> {
    const lines = (this.#rest + text).split("\n");
    this.#rest = lines.pop() ?? "";
    for (const line of lines) {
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

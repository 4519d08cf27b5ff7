/**
 * The client of fencepost, a lock service with fencing tokens. Start with {@link fencepost.client.Fencepost}.
 *
 * <p>Calls block, and work on platform threads and virtual threads. All exceptions are unchecked. No argument may be null.
 * Only {@link fencepost.client.Hooks}, {@link fencepost.client.Work} and {@link fencepost.client.Task} are meant to be
 * implemented by programs: the other interfaces can get new methods.
 *
 * <p>Comments in the internal packages cite rules such as C7 from docs/reference/clients.md, and promises such as P10
 * from docs/reference/promises.md.
 */
package fencepost.client;

// Package attach connects the user's terminal, streams and signals to a session on a machine.
//
// Leaving does nothing to the program (R34): neither the detach key nor a closed window sends input or ends it. A pipe or a
// file gets all output from its first byte on, or the command fails. Only a terminal skips output, and says so.
//
// # Typed keys (R34)
//
//   - A stall loses no keys, even if fleet replaces the connection after less than 30 seconds of silence. During that
//     time, Ctrl-C waits for the session instead of leaving it. Keys typed ahead of an attach also arrive, except during
//     an announced wait for a relay.
//   - After a close, a reset, a longer silence or sleep, fleet sends waiting keys only if the user missed no output but
//     their echo. The program then receives a prefix of the typed keys until the user has seen a notice and the current
//     screen, and has paused. Ctrl-C is exempt.
//   - In a terminal session, keys typed while fleet reports a lost connection stay on the workstation until it recovers.
//     Leaving the session drops them. If they include Ctrl-C, fleet says so.
//
// # Detaching and redrawing
//
//   - Detach keys work only if the input is a terminal, and not inside a bracketed paste. They are also recognized in
//     kitty's keyboard protocol and modifyOtherKeys. Detaching resets the terminal's modes.
//   - Before a transcript is shown, the window's earlier text moves into its scrollback. A terminal that missed more than
//     128 KiB while it was disconnected gets the whole transcript again.
//   - A full-screen program is made to redraw by briefly shrinking the window by one row. After a lost connection this
//     happens whatever is running, so less -X can print some lines twice.
//   - Terminal queries and clipboard commands are stripped from old output, except with --from, for a file, or for a pipe
//     if the session has finished or input is not a terminal. The terminal would answer them again, and the answers
//     would arrive as typed text.
//   - attach --detach sends no Ctrl-D to a terminal session after its input, so a shell stays open.
//
// # Who counts as a terminal
//
// A CI job's log must be complete even if it goes to a terminal. fleet therefore treats a terminal like a pipe with
// several machines or --jsonl. So does exec without -t, if its input is redirected or it has --no-input.
//
// The package must not know how the session is created, or how its machine is reached.
//
// # Reattaching
//
// Attaching from a terminal restores the session's transcript: the screen and up to 2,000 lines (512 KiB) of
// scrollback, with colors but without images or links. A flood of output can reset it.
//
// If several windows share a session, the last to type, attach or resize sets its size.
//
// # Keys in flight
//
// Keys that were sent before fleet noticed the outage, including Ctrl-C, can still arrive for up to a minute, even if
// you detach.
package attach

// Package order decides how the state of an order or a batch changes, and which order a machine gets next. Its
// functions do no I/O and read no clock, like those of planed/machine. A store reads
// an Order, calls one method, and writes the Order, its Batch and the returned audit events in one transaction.
//
// # Vocabulary
//
// A claim is a machine's request for its next order. A slot lets one order run under a batch's pacing, as with
// --parallel. A round is one attempt at a batch, and each retry starts a new one. A machine is silent if it has claimed
// an order and stopped reporting on it (see Order.IsSilent).
//
// # Invariants of an order
//
//   - An order belongs to one machine (R36).
//   - The machine decides whether an order runs and how it ends. The plane only decides when the
//     machine gets it. While the machine has an order, the plane does not end it, unless it expects
//     no more reports from the machine, for example because the machine was deleted or has forgotten the order.
//   - The answer to a claim can get lost. The plane therefore hands out a claimed order again if
//     the machine does not list it in its next claim. The machine's journal makes sure that the
//     order runs only once (R38).
//   - An order whose start the machine has reported is never handed out again, because a disk can forget the journal.
//     If the machine does not list such an order, the plane asks for its result. If the machine has none, or its agent is
//     too old to answer, the order ends as interrupted, with wire.OrderForgotten. An order with phases
//     is in the journal across boots, and is therefore listed. Only the machine can take its report back.
//   - The plane can be wrong about how an order ended, for example after a restore from a backup. A
//     report from the machine then corrects the outcome (see Order.isOutcomeCertain).
//
// # Invariants of a batch (R42)
//
//   - A waiting order is handed out only if its batch is not closed and Batch.PacingHoldReason is empty. The same transaction adds
//     the order to Batch.ClaimedOrders, so two claims cannot take one slot.
//   - An order leaves Batch.ClaimedOrders only when its record says that the machine does not have it. Its result is counted
//     in the same step, and therefore once.
//   - Silence frees a slot and can pause a batch, but never closes it. A machine that reports again has its slot
//     back, so more orders than Pacing.Parallel can run for a while. No order is handed out during that time.
//   - A machine that must return after its order (see ReturnCondition) keeps its slot in Batch.SlotHolds, and its success opens no
//     gate until then. Only the machine's row says whether it has returned, so a check-in knows nothing about batches, and
//     it does not matter which replica or which version of the agent the check-in comes from.
//   - WaitList only says when a machine asks. It never decides who gets a slot, so losing it costs only time.
//   - Closing a batch is one write. Its waiting orders are cancelled afterwards, in several transactions. If a crash
//     interrupts that, the next claim of each machine, the next read of the batch or the hourly cleanup does the rest.
//
// # Invariants of a release
//
//   - A waiting order is not handed out while an order of a later version of its release waits or runs on the same
//     machine. That is computed from the queue at each claim (see ApplyReleaseRules), so the earlier order is free again however
//     the later one ends.
//   - The plane cannot read an order, so it cannot verify its mark (release and version). Until a machine confirms it, a mark acts only on
//     orders that its submitter may cancel (see SubmitterRank), and only until its own order has ended.
//   - A waiting order is not handed out while its basis conflicts with the machine's row (see QueueEntry.BasisConflictsWith). That is
//     also computed at each claim, so undoing the change frees the order. The plane neither changes nor cancels it.
//   - The plane only spares a machine work. The machine itself refuses a lower number (R51), so a planed that drops
//     Extra.Release cannot move it back.
//
// # Records of a planed without batches
//
// Such a planed can no longer share the database, but its records remain. It took reports, cancelled and expired orders, and wrote
// neither Extra nor a Batch. A store therefore compares Batch.ClaimedOrders with the orders' records before it asks
// Batch.PacingHoldReason.
//
// # Asking for a slot
//
// While Batch.FreesSlotSoon is true, a machine that waits for a slot asks again when the plane tells it to. Every
// two seconds, as many machines ask as the batch has slots, but at least 10 and at most 100 for each replica. A free
// slot is therefore soon taken, however large the batch is.
//
// At other times, and with an interval of its own, a waiting machine only checks in. The response announces an order only if
// a claim would get or change something, so waiting costs the machine nothing (R45). An announcement too many is
// harmless, and the plane makes one whenever it cannot tell.
//
// Pacing counts a failure if a user deletes a machine that is awaited. If a machine with a pending shutdown still
// checks in from its old boot after 20 minutes, the shutdown was cancelled. In a batch without pacing, a machine that
// powers off is not awaited.
//
// The machines of a small batch poll after they claim an order, and again after they finish it. The delay starts at 2 seconds,
// and grows to 5 for a user at a terminal, or to 12 for a script or a command with --no-input.
//
// # Taken IDs
//
// An ID is unique on each machine, so another user could submit it first just to block it. If the machine does not trust
// that user's key, the plane therefore cancels their order with wire.OrderIDTaken, and accepts the new one.
//
// # Audit entries
//
// The audit log records `batch.fail`, `batch.cancel`, `batch.retry`, `batch.end`, `order.dismiss`, `order.stop` and
// `order.stop_refused`.
//
// # Awaited machines
//
// An order's awaits field is check while the plane waits for a canary's check-in, and boot while it waits for a
// reboot.
//
// # Limits
//
// Unfinished orders are limited to 2,048 and 128 MiB per machine, 512 MiB per user, and 2 GiB in total.
//
// The package must not know HTTP, stores, or what is in an order.
//
// # Machines that go down after an order
//
// A command can also succeed and then take its machine down. A canary therefore succeeds only if it checks in again
// at least 15 seconds later. If a shutdown is due within 15 minutes, a machine keeps its slot until it has rebooted.
//
// fleet run waits up to ten minutes for these check-ins, and exits with status 8 if one does not arrive.
package order

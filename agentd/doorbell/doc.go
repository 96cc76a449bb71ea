// Package doorbell keeps one idle connection to the built-in depot while a machine is in use, so that a user can make it ask for
// orders before its next check-in (R64).
//
// # Invariants
//
//  1. A ring only causes the claim that a check-in would have caused. Without the bell, orders arrive all the same.
//  2. The bell gives way to everything else, because a gateway may allow the machine only a few connections. It closes when a
//     check-in fails. If a relay or a transfer gets no connection while the bell works, it stays closed for an hour.
//  3. A machine waits for depot.BellLifetime after an order, and only while it accepts that order's signer. It does not wait if
//     its interval is a minute or more, because someone has chosen to reduce its traffic.
//  4. The keeper has no schedule of its own. It connects only after an accepted check-in or an order, so it is silent while the
//     machine is offline, and machines return to a restarted depot spread over one interval (R19).
//  5. Connections, pings and rings that bring no order share one traffic budget, whatever the network or the depot does (R45).
//  6. A depot can cause maxClaims empty claims, and then one for each check-in.
//  7. A machine claims after it connects, so it misses no ring, and the depot stores none.
//  8. The ticket is written at most once a day, unless its depot or its kind of signer changes, or its signer is removed. A
//     lost or damaged ticket costs one slow command.
//  9. A limited key's order does not renew the wait within a week of a full signer's, whose ticket the machine keeps.
//
// The package must know neither the plane nor what an order does.
package doorbell

// Package checkin reports the machine's state to the plane in a single loop of short outbound HTTPS requests,
// called check-ins (R9).
//
// # The loop never waits for a disk
//
// The loop waits only for its own timer and for the plane (R17). The content of a check-in comes from memory. A
// second goroutine, the worker, does all follow-up work that needs the disk or another request, such as
// rotating a credential.
//
// # Refusals
//
// A refusal never makes the loop discard a credential. The loop stops its check-ins only if the plane reports
// twice, with `revoked`, that this machine was deleted (R22). Both answers must name this machine and come over
// TLS that was verified with the plane's roots. They must be at least a minute apart, without another answer
// between them. (In a test lab, that minimum is six times the minimum check-in interval.) After the second answer, the
// loop waits until a user installs the machine again.
//
// The plane may report a deletion that did not happen, for example if an attacker controls it. For 30 days, a
// deleted machine therefore asks again once a day. Each daily attempt ends once the plane has again reported
// the deletion twice. If the plane accepts one of these check-ins, the machine continues as before.
//
// # Sleep and wrong clocks
//
// Go timers stop while a machine sleeps, so the loop wakes at least once per wakeInterval to compare the clocks.
// After a sleep or a clock step, it closes its connection. It checks in as soon as the clock is
// synchronized, waiting at most clock.MaxSyncWait (R27).
//
// If the plane's certificate is not valid by this machine's clock, and package planecert does not tolerate that, the only
// effect is the blocker `clock_skew`. The loop keeps trying, and it checks in
// immediately after the clock was corrected.
//
// # Mutual TLS
//
// A machine proves its identity with a bearer token or, if MutualTLS is set, with a
// client certificate. See mtls.go.
//
// # What the plane decides
//
// A plane that someone else controls can mislead a machine only within these limits. When it answers honestly again,
// the machine returns by itself, unless the dishonest plane has accepted new credentials for more than a day (R21).
// Each item names a field, the answer that has it, what it decides, and its limit.
//
//   - `interval_s`, `min_gap_s` (check-in): the time between check-ins. The interval is at most 1 hour, the floor at
//     most 15 minutes.
//   - `test_floor_s` (check-in): a floor below 10 seconds, in test labs. It is at least 100 ms. A machine ignores it
//     after one answer without this field, until it is admitted again.
//   - `Retry-After` (refusal): the time until the next attempt. At most 15 minutes, plus up to one interval.
//   - `machine`, `generation`, `mark` (check-in): which of the machine's own credentials is current. The machine
//     refuses an answer for another machine. It never deletes the credential that works because of an answer.
//   - `plane_time` (check-in): the warning `clock_skew`, whether a certificate needs to be renewed, and one of the two
//     clocks that judge an order (see package order). It also dates the second try for an expired certificate, within the
//     limit in package planetime. The machine never sets its clock by it.
//     A wrong time can make the machine run its probes, but at most once a minute. Each new
//     certificate brings the plane's time again.
//   - `requests.rotate`, `rotate_kind` (check-in): when the credential is rotated, and its kind. At most one rotation
//     per check-in. It replaces files and adds none.
//   - `requests.logs`, `log_lines` (check-in): when agentd uploads the end of its own log. At most one upload of 256
//     KiB per check-in (R39).
//   - `requests.probe` (check-in): when the probes and the machine's own health checks run. The machine answers at most
//     five requests in five minutes.
//   - `disk_forgot` (check-in): the warning `disk_forgets`, until the agent restarts. The machine then refuses some
//     changes. It still removes keys, stops and uninstalls, and `fleet install` works without `--proxy`.
//   - `want` (check-in): which version of a shared setting is fetched. At most one fetch per kind and check-in.
//   - gate token (shared setting): the gate token. 256 characters. The machine sends it only to the plane's own hosts.
//   - URL, trust roots (shared setting): nothing. They need the signature of one of the machine's signers (R26).
//   - the order (claim): when an order starts. The machine runs an order only if one of its signers has signed it for
//     this machine, and only once (R38). The machine asks for at most 64 orders in a row.
//   - `stops` (claim): when an order is ended. The machine obeys a stop only if one of its signers has signed it for
//     this order (R43).
//   - `recalls` (claim): which orders the machine reports again, after a restore of the plane. At most 16 for each
//     claim. The machine starts nothing.
//   - `next_s`, `lease_s` (claim): when the machine asks for orders again (`next_s`), and how often it reports about
//     running orders (`lease_s`). The machine asks again after 2 seconds to 1 hour. The plane asks for less than a
//     minute only while the machine waits for its slot or turn in a batch, and for two minutes after a batch of at
//     most ten machines. It reports at intervals of 1 second to 1 hour.
//   - `renew_s` (report): when the machine reports about a running order again, within 1 second to 6 hours.
//   - `check_in_s` (result): when a canary sends one more check-in. One check-in for each result, within a minute and
//     not below the floor.
//   - `chain` (certificate): the client certificate. It must be for the machine's own key. The machine uses it for 48
//     hours at most, whatever the certificate says.
//   - `switch_requested_at` (certificate): as `requests.rotate` for a bearer token. It counts only while the listener for mutual
//     TLS does not respond. The machine then renews at least every 16 check-ins.
//   - `url` (certificate): the port of the listener for mutual TLS. The host is that of a plane URL that a user
//     confirmed (R27).
//   - `plane_time` (readmission): as for a check-in. It also dates the next request, because a device without NTP must not need
//     a visit. A plane can thus obtain a postdated request, but only for the credential that it is sent anyway (R57).
//   - `revoked` (refusal): the machine stops checking in. It takes two such answers, one minute apart. The machine asks
//     again once a day for 30 days (R22).
//   - `Fleet-Receipt` (any): nothing. The machine stores these 64 characters, at most every five minutes, and sends them back.
//   - all other codes (refusal): the next credential to present. The machine keeps all credentials, and tries again
//     after an interval.
//   - `code`, `url`, `poll_s`, `expires_s` (enroll): what `agentd enroll` shows, and how often it polls. The page is
//     always at the URL that the user gave. The command waits for an hour at most.
//   - `sealed_signer` (enroll): nothing. It must be encrypted with the secret part of the long code (R7).
//
// An answer has at most 256 KiB and takes at most 30 seconds. For the answer to a claim, the limits are 712 KiB and 5
// minutes. Redirects are not followed. Only the machine's own words go into its log.
//
// # Short check-ins
//
//   - If the body of a check-in has not changed, agentd sends a short check-in with a digest of the body. It does so
//     only after the plane has said that it knows this form. If the plane has no news, its answer is short too.
//   - A short check-in has the effect of the full one, or none. It presents the same credential, gate token, mark and
//     clock. If it would change the machine's record, the plane asks for the full check-in, and agentd sends that at
//     once.
//   - agentd also sends the full check-in at once if an older replica or a proxy refuses the short one. After any
//     failure of a short check-in, the next ten check-ins are full ones.
//   - agentd sends no TCP keep-alives. The plane sends one only after 55 seconds of silence.
//
// The package knows nothing of probes, sessions or service managers.
package checkin

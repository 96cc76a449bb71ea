package machine

import "time"

// Meter limits how often one machine can make the plane write or issue something.
// Without it, a single admitted machine could fill the disk with its rotations.
//
// Every such request has a price. A machine pays from its credit, which is restored
// evenly over time (the generic cell rate algorithm). All amounts are multiples of
// a quarter of the minimum time between two checks (Policy.MinGap), so that the
// limit also fits test labs. With the normal minimum of 10 seconds:
//
//   - A machine whose readiness changes before every check uses half of the credit that
//     it gets back.
//   - A rotation costs 30 seconds: the machine stages a secret and then uses it in a
//     check. Both write to the audit log.
//   - The full credit is worth two minutes. It covers an install, which checks,
//     rotates, fetches material and checks again, and further restarts and rotations
//     right after it.
//
// The zero Meter has its full credit.
type Meter struct {
	full int64 // when the machine will have its full credit again, in microseconds since 1970
}

// Price is what a request costs, in quarters of the minimum time between two checks.
type Price int64

const (
	PriceRead       Price = 1 // for a request that fetches material, or repeats a rotation whose answer was lost
	PriceWrite      Price = 2 // for a request that changes the machine's row, or gets a certificate
	PriceCredential Price = 5 // for a request that stages a secret or key, and again for the first use of that secret or key
	PriceUpload     Price = 8 // for the upload of a log; uploads have a Meter of their own, so that they never use up the credit for checks
	credit          Price = 48
)

// Take charges the machine for a request. If the credit is too low, Take changes nothing and
// returns how long the machine must wait. gap is the minimum time between two checks. If it is
// 0, there is no limit.
func (m *Meter) Take(p Price, gap time.Duration, now time.Time) (wait time.Duration) {
	if gap <= 0 {
		return 0
	}
	at, unit := now.UnixMicro(), max(1, gap.Microseconds()/4)
	last := at + int64(credit)*unit
	if m.full > last { // the clock was set back, which must not cost the machine anything
		m.full = at
	}
	full := max(m.full, at) + int64(p)*unit
	if full > last {
		return time.Duration(full-last) * time.Microsecond
	}
	m.full = full
	return 0
}

// Return gives back what Take charged for a request.
func (m *Meter) Return(p Price, gap time.Duration) {
	m.full -= int64(p) * max(1, gap.Microseconds()/4)
}

package doorbell

import "time"

// These are estimates of IP bytes in both directions.
const (
	// connectionBytes includes the TLS handshake, and the retransmissions of a last ping that a NAT drops.
	connectionBytes = 8000
	pingBytes       = 205
	ringBytes       = 130
	claimBytes      = 1200

	// A month can spend the savings and its income, which are 5 MB together (R45).
	maxSavedBytes = 200_000
	bytesPerHour  = 4_800_000.0 / (30 * 24)
)

// maxClaims is a sixth of what the plane's rate limit allows, so that rings cannot starve check-ins.
const maxClaims = 8

// allowance is what the bell may still cost.
type allowance struct {
	bytes     float64
	earnedAt  time.Time
	claims    int
	ringSpent float64 // the cost of the latest ring, until an order justifies it
}

func fullAllowance() allowance { return allowance{bytes: maxSavedBytes, claims: maxClaims} }

// earn credits a check-in, and the time since the previous one.
func (a *allowance) earn(now time.Time) {
	a.addBytes(max(now.Sub(a.earnedAt).Hours(), 0) * bytesPerHour)
	a.earnedAt = now
	a.addClaims(1)
}

func (a *allowance) addBytes(n float64) { a.bytes = min(a.bytes+n, maxSavedBytes) }

// addClaims allows a debt of one, so that a pickup always cancels its order's refund.
func (a *allowance) addClaims(n int) { a.claims = min(max(a.claims+n, -1), maxClaims) }

// spend reports whether the bytes were available.
func (a *allowance) spend(bytes float64) bool {
	if a.bytes < bytes {
		return false
	}
	a.bytes -= bytes
	return true
}

// spendOnConnection reports whether the machine can afford a useful connection: its own claim, a ping, and a ring with its claim.
func (a *allowance) spendOnConnection() bool {
	const reserveBytes = 2*(ringBytes+claimBytes) + pingBytes
	if a.bytes < connectionBytes+reserveBytes {
		return false
	}
	return a.spend(connectionBytes)
}

// spendOnRing reports whether the machine can afford to hear a ring, and whether it may also claim.
func (a *allowance) spendOnRing() (isAffordable, mayClaim bool) {
	if !a.spend(ringBytes) {
		return false, false
	}

	a.ringSpent = ringBytes
	if a.claims <= 0 || !a.spend(claimBytes) {
		return true, false
	}

	a.ringSpent += claimBytes
	a.claims--
	return true, true
}

// refundRing makes the latest ring free, because an order has followed it.
func (a *allowance) refundRing() {
	a.addBytes(a.ringSpent)
	a.ringSpent = 0
	a.addClaims(1)
}

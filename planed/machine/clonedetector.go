package machine

// CloneDetector recognizes two machines that share one identity, for example after a disk
// was copied. It must not confuse them with one machine that restarts, loses
// answers or is reverted (R28).
//
// Every response to a check-in contains a unique value, the "mark". Each check-in echoes the last mark that the
// machine received, so a lost response makes it echo the same mark twice. The check-ins from one agentd process
// thus form a chain.
//
// One machine has one chain at a time. A restart or a reverted snapshot begins a new chain and usually ends the
// old one. If a check-in was delayed past a restart, the old chain continues once. If there are two machines, the
// check-ins alternate between two chains. After cloneSwitches such switches without a new chain in between, CloneDetector
// reports two machines.
//
// A false alarm is possible in one case: the memory of a machine is reverted to a
// snapshot from before a restart, and another check-in is delayed past the same
// restart. The old chain then continues twice, with the new chain in between. A
// person who investigates this finds only one machine.
//
// A store may keep a CloneDetector in memory only. After a restart, the plane recognizes the chains
// again within a few check-ins.
type CloneDetector struct {
	latestChain, previousChain chain
	chainSwitches              uint8
}

// cloneSwitches is how many times check-ins must switch between two chains before CloneDetector reports a clone. It is 3 because a
// single machine can cause two switches, if a check-in that was sent before a restart arrives after the restart.
const cloneSwitches = 3

// chain identifies a chain of check-ins (see CloneDetector) by its latest check-in. The zero value means that no check-in
// has arrived.
type chain struct{ instanceHash, issuedMark, echoedMark uint64 }

func (c chain) isContinuedBy(run, echo uint64) bool {
	if c.instanceHash != run || echo == 0 {
		return false
	}
	return echo == c.issuedMark || echo == c.echoedMark
}

// Observe records an accepted check-in. "echo" is the mark that the check-in echoed, and "given" is the new mark in the
// response (see CloneDetector). Observe reports whether two machines appear to share the identity.
func (d *CloneDetector) Observe(run, echo string, given []byte) bool {
	r, e := fnvHash(run), fnvHash(echo)
	now := chain{r, fnvHash(given), e}
	switch {
	case d.latestChain.isContinuedBy(r, e):
		d.latestChain = now
		return false
	case d.previousChain.isContinuedBy(r, e):
		d.latestChain, d.previousChain = now, d.latestChain
		d.chainSwitches = min(d.chainSwitches+1, cloneSwitches)
		return d.chainSwitches == cloneSwitches
	default:
		d.latestChain, d.previousChain, d.chainSwitches = now, d.latestChain, 0
		return false
	}
}

// fnvHash is the FNV-1a hash of s, or 0 if s is empty.
func fnvHash[T string | []byte](s T) uint64 {
	if len(s) == 0 {
		return 0
	}
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// CheckInSequence tracks the sequence numbers of a machine's check-ins, to detect check-ins that arrive out of order. A
// store need not persist it.
type CheckInSequence struct {
	instanceHash   uint64 // hash of the agentd process's instance ID
	lastInOrderSeq uint64 // sequence number of the last check-in that arrived in order
	lastLateSeq    uint64 // sequence number of the last out-of-order check-in; reset to 0 when seq changes
}

// ObserveLate records an accepted check-in and reports whether it arrived after a newer check-in from the same agentd
// process. Repeating the call for the same check-in gives the same result.
//
// A single check-in with a lower number than the newest one is assumed to be delayed. If the next check-in continues
// upwards from that lower number (say 9, then 4, then 5), it is not late: the machine was reverted to a memory
// snapshot and is counting on from there.
func (s *CheckInSequence) ObserveLate(run string, seq uint64) bool {
	r := fnvHash(run)
	passesEarlierLateOne := s.lastLateSeq != 0 && seq > s.lastLateSeq
	if s.instanceHash == r && seq < s.lastInOrderSeq && !passesEarlierLateOne {
		s.lastLateSeq = seq
		return true
	}
	*s = CheckInSequence{r, seq, 0}
	return false
}

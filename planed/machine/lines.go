package machine

// Lines recognizes two machines that share one identity, for example after a disk
// was copied. It must not confuse them with one machine that restarts, loses
// answers or is reverted (R28).
//
// Every response to a check-in contains a unique value, the "mark". Each check-in echoes the last mark that the
// machine received, so a lost response makes it echo the same mark twice. The check-ins from one agentd process
// thus form a chain, called a "line".
//
// One machine has one line at a time. A restart or a reverted snapshot begins a new line and usually ends the
// old one. If a check-in was delayed past a restart, the old line continues once. If there are two machines, the
// check-ins alternate between two lines. After turnsOfTwo such switches without a new line in between, Lines
// reports two machines.
//
// A false alarm is possible in one case: the memory of a machine is reverted to a
// snapshot from before a restart, and another check-in is delayed past the same
// restart. The old line then continues twice, with the new line in between. A
// person who investigates this finds only one machine.
//
// A store may keep Lines in memory only. After a restart, the plane recognizes the lines
// again within a few check-ins.
type Lines struct {
	latest, other line
	turns         uint8
}

// turnsOfTwo is how many times check-ins must switch between two lines before Lines reports a clone. It is 3 because a
// single machine can cause two switches, if a check-in that was sent before a restart arrives after the restart.
const turnsOfTwo = 3

// line identifies a chain of check-ins (see Lines) by its latest check-in. The zero value means that no check-in has arrived.
type line struct{ run, mark, echo uint64 }

func (l line) goesOn(run, echo uint64) bool {
	return l.run == run && echo != 0 && (echo == l.mark || echo == l.echo)
}

// Heard records an accepted check-in. "echo" is the mark that the check-in echoed, and "given" is the new mark in the
// response (see Lines). Heard reports whether two machines appear to share the identity.
func (l *Lines) Heard(run, echo string, given []byte) bool {
	r, e := sum(run), sum(echo)
	now := line{r, sum(given), e}
	switch {
	case l.latest.goesOn(r, e):
		l.latest = now
		return false
	case l.other.goesOn(r, e):
		l.latest, l.other = now, l.latest
		l.turns = min(l.turns+1, turnsOfTwo)
		return l.turns == turnsOfTwo
	default:
		l.latest, l.other, l.turns = now, l.latest, 0
		return false
	}
}

// sum is the FNV-1a hash of s, or 0 if s is empty.
func sum[T string | []byte](s T) uint64 {
	if len(s) == 0 {
		return 0
	}
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// Sequence tracks the sequence numbers of a machine's check-ins, to detect check-ins that arrive out of order. A
// store need not persist it.
type Sequence struct {
	run  uint64 // hash of the agentd process's instance ID
	seq  uint64 // sequence number of the last check-in that arrived in order
	late uint64 // sequence number of the last out-of-order check-in; reset to 0 when seq changes
}

// Late records an accepted check-in and reports whether it arrived after a newer check-in from the same agentd
// process. Repeating the call for the same check-in gives the same result.
//
// A single check-in with a lower number than the newest one is assumed to be delayed. If the next check-in continues
// upwards from that lower number (say 9, then 4, then 5), it is not late: the machine was reverted to a memory
// snapshot and is counting on from there.
func (s *Sequence) Late(run string, seq uint64) bool {
	r := sum(run)
	if s.run == r && seq < s.seq && (s.late == 0 || seq <= s.late) {
		s.late = seq
		return true
	}
	*s = Sequence{r, seq, 0}
	return false
}

package machine

// Lines recognizes two machines that share one identity, for example after a disk
// was copied. It must not confuse them with one machine that restarts, loses
// answers or is reverted (R28).
//
// Every answer contains a mark, and the next check echoes the mark of the last
// answer that arrived. The checks of one run of agentd therefore form a line. Each
// check echoes the mark from the answer to the previous check. If that answer was
// lost, the check echoes the same mark as the previous check.
//
// One machine has one line at a time. A restart or a reverted snapshot begins a new line and usually ends the
// old one. If a check was delayed past a restart, the old line continues once. If there are two machines, the
// checks alternate between two lines. After turnsOfTwo such switches without a new line in between, Lines
// reports two machines.
//
// A false alarm is possible in one case: the memory of a machine is reverted to a
// snapshot from before a restart, and another check is delayed past the same
// restart. The old line then continues twice, with the new line in between. A
// person who investigates this finds only one machine.
//
// A store may keep Lines in memory only. After a restart, the plane recognizes the lines
// again within a few checks.
type Lines struct {
	latest, other line
	turns         uint8
}

// turnsOfTwo is how often the checks must switch between two lines before Lines reports two machines. One
// machine with a delayed check causes only two switches: first its old line continues, and then its new line.
const turnsOfTwo = 3

// line describes the latest check of one agentd run. The zero value means that no check has arrived.
type line struct{ run, mark, echo uint64 }

func (l line) goesOn(run, echo uint64) bool {
	return l.run == run && echo != 0 && (echo == l.mark || echo == l.echo)
}

// Heard records an accepted check and the mark in its answer. It reports whether
// the checks come from two machines.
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

// Sequence remembers the number of a machine's last check in its current run of
// agentd. A store may keep it in memory only.
type Sequence struct {
	run  uint64 // hash of the run's instance ID
	seq  uint64 // number of the last check that was not late
	late uint64 // number of the most recent late check since seq was set, or 0
}

// Late records an accepted check. It reports whether the check arrived late, which
// means after a newer check of the same run. Passing the same check again gives the
// same answer.
//
// A single check with a lower number than the newest one is assumed to be delayed. If the next check continues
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

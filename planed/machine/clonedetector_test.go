package machine

import (
	"strconv"
	"testing"

	"pgregory.net/rapid"
)

// agent is one run of agentd, as CloneDetector sees it.
type agent struct{ run, mark string }

// world creates the marks of the plane and the names of the runs of agentd.
type world struct {
	n        int
	detector CloneDetector
}

func (w *world) next(what string) string {
	w.n++
	return what + strconv.Itoa(w.n)
}

// checkIn sends one check-in of the agent a. If lost is true, the answer does not arrive.
func (w *world) checkIn(a *agent, lost bool) bool {
	given := w.next("m")
	two := w.detector.Observe(a.run, a.mark, []byte(given))
	if !lost {
		a.mark = given
	}
	return two
}

// One machine can lose answers, restart, and either be reverted to a snapshot or send delayed
// check-ins. This must not look like two machines. The test does not combine a snapshot and a delayed
// check-in around one restart, because this causes the false alarm that the comment of CloneDetector
// describes.
func TestOneMachineIsNotSuspectedAsClone(t *testing.T) { // R28
	rapid.Check(t, func(t *rapid.T) {
		w := &world{}
		a := agent{run: w.next("r")}
		snapshot := a
		var late *agent

		steps := []string{"check", "check", "check", "lost", "restart", "snapshot", "revert"}
		if rapid.Bool().Draw(t, "late") {
			steps = []string{"check", "check", "check", "lost", "restart", "delay", "arrive"}
		}

		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.SampledFrom(steps).Draw(t, "step") {
			case "check":
				if w.checkIn(&a, false) {
					t.Fatal("a clone was suspected after a check")
				}
			case "lost":
				if w.checkIn(&a, true) {
					t.Fatal("a clone was suspected after a lost answer")
				}
			case "restart":
				a = agent{run: w.next("r")}
				if w.checkIn(&a, false) {
					t.Fatal("a clone was suspected after a restart")
				}
			case "snapshot":
				snapshot = a
			case "revert":
				a = snapshot
			case "delay":
				held := a
				late = &held
			case "arrive":
				if late != nil && w.checkIn(late, true) {
					t.Fatal("a clone was suspected after a late check")
				}
				late = nil
			}
		}
	})
}

// The clone has a copy of the disk, and sometimes of the memory too.
func TestCloneIsDetectedWithinThreeCheckIns(t *testing.T) { // R28
	rapid.Check(t, func(t *rapid.T) {
		w := &world{}
		a := agent{run: w.next("r")}
		for range rapid.IntRange(1, 10).Draw(t, "checks before") {
			w.checkIn(&a, rapid.IntRange(0, 9).Draw(t, "lost") == 0)
		}

		b := a
		if rapid.Bool().Draw(t, "disk alone") {
			b = agent{run: w.next("r")}
		}

		first, second := &a, &b
		if rapid.Bool().Draw(t, "copy first") {
			first, second = second, first
		}

		for range 3 {
			if w.checkIn(first, false) || w.checkIn(second, false) {
				return
			}
		}
		t.Fatal("the clone was not detected")
	})
}

func TestSequenceDistinguishesLateCheckInFromSnapshot(t *testing.T) { // R12, R28
	var s CheckInSequence
	for i, c := range []struct {
		run  string
		seq  uint64
		late bool
	}{
		{"a", 8, false}, {"a", 9, false}, {"a", 7, true}, {"a", 10, false}, // check-in 7 was delayed
		{"a", 3, true}, {"a", 3, true}, {"a", 4, false}, {"a", 4, false}, {"a", 5, false}, // reverted to a snapshot; each check-in arrives twice
		{"b", 1, false}, {"b", 2, false}, // a restart
	} {
		if got := s.ObserveLate(c.run, c.seq); got != c.late {
			t.Errorf("step %d, check %d of run %s: late is %v", i, c.seq, c.run, got)
		}
	}
}

package interrupt

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestRule(t *testing.T) {
	type step struct {
		after time.Duration
		sig   syscall.Signal
		want  Action
	}

	for name, steps := range map[string][]step{
		"second interrupt disconnects": {{0, syscall.SIGINT, Forward}, {DuplicateSignalWindow, syscall.SIGINT, Disconnect}},
		"quick repeat is ignored":      {{0, syscall.SIGTERM, Forward}, {DuplicateSignalWindow - 1, syscall.SIGTERM, Ignore}, {1, syscall.SIGTERM, Disconnect}},
		"other signal is no repeat":    {{0, syscall.SIGINT, Forward}, {0, syscall.SIGTERM, Disconnect}},
		"hangup disconnects at once":   {{0, syscall.SIGHUP, Disconnect}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var rule SignalPolicy
				for i, s := range steps {
					time.Sleep(s.after)
					if got := rule.ActionFor(s.sig); got != s.want {
						t.Errorf("signal %d: action %d, want %d", i, got, s.want)
					}
				}
			})
		})
	}
}

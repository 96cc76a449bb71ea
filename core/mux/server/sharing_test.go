package server

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCopyYieldsOnlyWhereThatHelps(t *testing.T) { // R32
	for name, c := range map[string]struct {
		shell        bool
		perSecond    int // the traffic of a third command
		asks, closes bool
		pause        time.Duration
		want         bool
	}{
		"alone":                  {closes: true},
		"idle shell":             {shell: true, closes: true, want: true},
		"htop":                   {perSecond: 10e3, want: true},
		"rsync":                  {perSecond: 100e3},
		"rsync on a slow link":   {perSecond: 20e3},
		"shell and rsync":        {shell: true, perSecond: 100e3},
		"shell after rsync":      {shell: true, perSecond: 100e3, closes: true, want: true},
		"editor after its start": {perSecond: 1e6, pause: 30 * time.Second, want: true},
		"shell and another copy": {shell: true, perSecond: 1e6, asks: true, want: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var s trafficTracker
			countOwn, _ := s.addStream("copy")
			if c.shell {
				s.addStream("shell")
			}

			count, remove := s.addStream("third")
			if c.asks {
				s.shouldYield("third")
			}

			for range 60 {
				countOwn(1e6)
				count(c.perSecond)
				time.Sleep(time.Second)
			}

			if c.closes {
				remove()
			}

			time.Sleep(c.pause)
			if got := s.shouldYield("copy"); got != c.want {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}

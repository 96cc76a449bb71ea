package localstate

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestNameCheckIsDue(t *testing.T) { // R56
	ago := func(seconds time.Duration) time.Time { return time.Now().Add(-seconds * time.Second) }
	for _, c := range []struct {
		name   string
		record func(TeamRefreshTimes)
		want   bool
	}{
		{"never checked", func(TeamRefreshTimes) {}, true},
		{"passed 9 s ago", func(n TeamRefreshTimes) { n.RecordSuccess(ago(9)) }, false},
		{"passed 10 s ago", func(n TeamRefreshTimes) { n.RecordSuccess(ago(10)) }, true},
		{"the clock was set back", func(n TeamRefreshTimes) { n.RecordSuccess(ago(-5)) }, true},
		{"failed 59 s ago", func(n TeamRefreshTimes) { n.RecordFailure(ago(59)) }, false},
		{"failed 60 s ago", func(n TeamRefreshTimes) { n.RecordFailure(ago(60)) }, true},
		{"cannot be recorded", func(n TeamRefreshTimes) { os.Remove(filepath.Dir(n.successStampFile)) }, false},
		{"the depot came back", func(n TeamRefreshTimes) { n.RecordFailure(ago(30)); n.RecordSuccess(ago(20)) }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				check := TeamRefreshTimes{successStampFile: dir + "/passed", failureStampFile: dir + "/failed"}
				c.record(check)
				if got := check.IsDue(); got != c.want {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		})
	}
}

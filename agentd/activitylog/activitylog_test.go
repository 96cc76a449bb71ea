package activitylog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
)

func recordWith(t *testing.T, content string) *Recorder {
	r := &Recorder{Path: filepath.Join(t.TempDir(), "record"), Logger: hclog.NewNullLogger()}
	if err := os.WriteFile(r.Path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return r
}

func linesSince(t *testing.T, r *Recorder, since time.Time) string {
	var out strings.Builder
	if err := r.WriteSince(&out, since); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestStopNamesUserInRecordAndLog(t *testing.T) {
	var log strings.Builder
	r := recordWith(t, "")
	r.Logger = hclog.New(&hclog.LoggerOptions{Output: &log})
	r.AddAgentStartOrStop(WithActor(t.Context(), wire.Actor{Name: "dana", NameSource: wire.SourceClaimed}), "stop")
	if got := linesSince(t, r, time.Time{}); !strings.Contains(got, `"dana"`) || !strings.Contains(log.String(), "stop: user=dana source=claimed") {
		t.Errorf("the record has %q, and the log %q", got, log.String())
	}
}

func TestFullRecordLosesOldestLines(t *testing.T) {
	line := `{"kind":"session","argv":["` + strings.Repeat("x", 8000) + "\"]}\n"
	r := recordWith(t, "{\"kind\":\"oldest\"}\n"+strings.Repeat(line, wire.MaxActivityRecordBytes/len(line)))
	r.Add(t.Context(), wire.Activity{Kind: "newest", Argv: []string{line}})
	got := linesSince(t, r, time.Time{})
	if strings.Contains(got, "oldest") || !strings.Contains(got, "newest") || len(got) < wire.MaxActivityRecordBytes/2 {
		t.Errorf("the record has %d bytes, and begins with %.40s", len(got), got)
	}
	if info, err := os.Stat(r.Path); err != nil || info.Mode() != 0o600 || info.Size() > wire.MaxActivityRecordBytes {
		t.Errorf("the file is %+v: %v", info, err)
	}
}

func TestRepeatsAreRecordedOnceForEachPerson(t *testing.T) {
	r := recordWith(t, "")
	for _, name := range []string{"dana", "mo", "dana"} {
		r.AddUnlessRecent(WithActor(t.Context(), wire.Actor{Name: name}), wire.Activity{Kind: wire.ActivityForward})
	}
	if got := linesSince(t, r, time.Time{}); strings.Count(got, "\n") != 2 {
		t.Errorf("the record has %s", got)
	}
	if got := linesSince(t, r, time.Now().Add(time.Hour)); strings.Count(got, "\n") != 1 {
		t.Errorf("want only the oldest line, got %s", got)
	}
}

func FuzzDamageHidesNoLaterLine(f *testing.F) {
	f.Add(`{"kind":"sess`)
	f.Add(strings.Repeat("\x00", 2*wire.MaxActivityLineBytes))
	f.Fuzz(func(t *testing.T, damage string) {
		r := recordWith(t, damage)
		r.Add(t.Context(), wire.Activity{Kind: "later"})
		if got := linesSince(t, r, time.Time{}); !strings.Contains(got, "later") {
			t.Errorf("the record has %q", got)
		}
	})
}

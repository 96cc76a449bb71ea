package facts

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/deadshare"
	"fleet.example/fleet/contrib/test/saved"
	"fleet.example/fleet/core/protocol/wire"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestBadLinesAndFilesHideNoOtherFact(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"10-app":      "\ufeff# from Windows\r\napp = 1.2, beta\r\nsite=old\r\ngone=1",
		"20-site":     "hunter2\nkernel=9.9\nsite=new\ngone=\nbell=\a\nlong=" + strings.Repeat("x", wire.MaxFactValue+1),
		"30-huge":     strings.Repeat("a=b\n", maxFileSize),
		".hidden":     "site=hidden",
		"20-site.bak": "site=backup",
		"90-old~":     "site=backup",
	} {
		write(t, filepath.Join(dir, name), text)
	}

	if err := syscall.Mkfifo(filepath.Join(dir, "40-pipe"), 0o600); err != nil {
		t.Fatal(err)
	}

	got, ignored := new(customReader).read(dir)
	if want := map[string]string{"app": "1.2, beta", "site": "new"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	log := strings.Join(ignored, "\n")
	if len(ignored) != 3 || !strings.Contains(log, "line 1 is not K=V") || strings.Contains(log, "hunter2") {
		t.Errorf("ignored:\n%s", log)
	}
}

func TestFactsBeyondLimitAreIgnored(t *testing.T) {
	var text strings.Builder
	for i := range wire.MaxCustomFacts + 1 {
		fmt.Fprintf(&text, "k%d=v\n", i)
	}
	got := map[string]string{}
	err := addFacts(got, text.String()+"k0=changed")
	if err == nil || len(got) != wire.MaxCustomFacts || got["k0"] != "changed" {
		t.Errorf("addFacts: got error %v, %v; want an error, a full set of facts and k0 updated", err, got)
	}
}

func TestIdleMachineRepeatsItsFactsAndItsWarningOnce(t *testing.T) { // R44
	var log strings.Builder
	r := &Collector{CustomDir: t.TempDir(), Log: hclog.New(&hclog.LoggerOptions{Output: &log})}
	write(t, filepath.Join(r.CustomDir, "app"), "app=1\nbad")
	r.Collect()
	first := r.Last()
	r.Collect()
	if !maps.Equal(first, r.Last()) || first["app"] != "1" || first[wire.FactKernel] == "" || first[wire.FactBootTime] == "" {
		t.Errorf("first %v, then %v", first, r.Last())
	}

	if strings.Count(log.String(), "ignoring facts") != 1 {
		t.Errorf(`log: got %q, want exactly one "ignoring facts"`, log.String())
	}
}

func TestBootTimeFollowsOnlyStepsOfClock(t *testing.T) {
	var r Collector
	boot := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, step := range []struct {
		off  time.Duration
		want string
	}{{0, "03:04:05"}, {time.Second, "03:04:05"}, {-time.Second, "03:04:05"}, {time.Hour, "04:04:05"}} {
		if got := r.stableBootTime(boot.Add(step.off)); got != "2030-01-02T"+step.want+"Z" {
			t.Errorf("at %s: got %s, want %s", step.off, got, step.want)
		}
	}
}

func FuzzAddFacts(f *testing.F) {
	f.Add("a=b\r\n# c\nkernel=1\n=x\nd=\x1b[2J\n")
	f.Fuzz(func(t *testing.T, text string) {
		got := map[string]string{}
		_ = addFacts(got, text) // the good lines count even if there is a bad one
		for key, value := range got {
			if wire.CheckName(key) != nil || wire.IsBuiltInFact(key) || value == "" || utf8.RuneCountInString(value) > wire.MaxFactValue ||
				strings.ContainsAny(value, "\x1b\r\n") || len(got) > wire.MaxCustomFacts {
				t.Errorf("kept %q=%q", key, value)
			}
		}
	})
}

func TestFactsAsPeopleSaveThem(t *testing.T) {
	for name, form := range saved.Forms("site=north\nrack=7\n") {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "exported"), []byte(form), 0o600); err != nil {
			t.Fatal(err)
		}
		facts, ignored := new(customReader).read(dir)
		if facts["site"] != "north" || facts["rack"] != "7" || len(ignored) > 0 {
			t.Errorf("%s: %v, ignored: %v", name, facts, ignored)
		}
	}
}

func TestDeadShareFreezesOnlyItsOwnFacts(t *testing.T) { // R44
	dir := t.TempDir()
	write(t, dir+"/role", "role=standby")
	write(t, dir+"/site", "rack=7")
	synctest.Test(t, func(t *testing.T) {
		var r customReader
		r.read(dir)

		returned := make(chan struct{})
		deadshare.Read(dir+"/site", func(string) (struct{}, error) { return <-returned, nil })
		write(t, dir+"/role", "role=primary")
		write(t, dir+"/site", "rack=8")
		for range 2 {
			if got, ignored := r.read(dir); got["role"] != "primary" || got["rack"] != "7" || len(ignored) != 1 {
				t.Errorf("got %v and the warnings %q, want the new role, the last rack and one warning", got, ignored)
			}
		}

		close(returned)
		synctest.Wait()
		if got, ignored := r.read(dir); got["rack"] != "8" || len(ignored) != 0 {
			t.Errorf("after the share returned: got %v and the warnings %q", got, ignored)
		}
	})
}

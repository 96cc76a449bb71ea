package mux

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestAttemptsOfOneCommandAreWrittenTogether(t *testing.T) {
	home := t.TempDir()
	dirs := localstate.DirsOf(func(name string) string { return map[string]string{"HOME": home}[name] })
	p, err := dirs.SaveLogin(t.Context(), "https://plane.example", "", "", wire.LoginAnswer{SessionToken: "fs_x"})
	if err != nil {
		t.Fatal(err)
	}

	var links []localstate.Link
	for i := range 5 {
		links = append(links, localstate.Link{MachineID: fmt.Sprint("m_", i)})
	}

	recorded := func() (n int) {
		stored, _ := p.Links().All()
		for _, l := range stored {
			if l.LastResult == "unreachable" {
				n++
			}
		}
		return n
	}

	for private, atOnce := range map[bool]int{true: 0, false: 1} {
		if err := p.Links().SaveAll(t.Context(), links); err != nil {
			t.Fatal(err)
		}

		synctest.Test(t, func(t *testing.T) {
			log := &connectAttemptLog{env: &muxEnv{Env: &installenv.Env{Dirs: dirs}}, isPrivateMux: private}
			for _, l := range links {
				log.queueAttempt(mux.Hello{PlaneURL: p.URL(), MachineID: l.MachineID, CommandID: "one"}, io.EOF)
			}

			if got := recorded(); got != atOnce {
				t.Errorf("private %t: %d attempts were written at once, want %d", private, got, atOnce)
			}
			if private {
				log.flush()
			}

			<-time.After(2 * attemptFlushDelay)
			if got := recorded(); got != len(links) {
				t.Errorf("private %t: %d attempts were written in the end, want all", private, got)
			}
		})
	}
}

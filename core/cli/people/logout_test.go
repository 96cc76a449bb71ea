package people_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLogoutWithoutPlaneRemovesSession(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.Server.Close()
	if _, errOut, exit := p.Run("logout"); exit != fault.Unreachable || !strings.Contains(errOut, "logged out on this workstation") {
		t.Errorf(`logout: got exit %v, stderr %q; want exit fault.Unreachable and stderr containing "logged out on this workstation"`, exit, errOut)
	}
	if _, _, exit := p.Run("whoami"); exit != fault.NeedPerson {
		t.Errorf("whoami: got exit %v, want fault.NeedPerson", exit)
	}
	if _, _, exit := p.Run("logout"); exit != fault.Unreachable {
		t.Error("the session is still valid at the plane, but the exit code is", exit)
	}
}

func TestLogoutFailsUntilPlaneHasEndedSession(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.Refuse[wire.PathLogout] = 500
	if _, errOut, exit := p.Run("logout"); exit == 0 || !strings.Contains(errOut, "not at the plane") {
		t.Errorf(`logout: got exit %v, stderr %q; want exit other than 0 and stderr containing "not at the plane"`, exit, errOut)
	}
	delete(p.Refuse, wire.PathLogout)
	logsOutOnce(t, p)
}

func TestLogoutEndsSessionThatOthersCanRead(t *testing.T) {
	p := inprocess.NewPlane(t)
	files, _ := filepath.Glob(filepath.Join(p.Home, ".local/state/fleet/planes/*/session"))
	if len(files) != 1 || os.Chmod(files[0], 0o644) != nil {
		t.Fatalf("session files: got %v, want exactly one whose mode can be changed", files)
	}
	logsOutOnce(t, p)
}

func TestLogoutEndsEarlierSession(t *testing.T) {
	p := inprocess.NewPlane(t)
	later := wire.LoginAnswer{SessionToken: "fs_later", Person: "dana", ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}}
	if _, err := p.Dirs().SaveLogin(t.Context(), p.URL, p.State().RootsPEM(), "SHA256:abc", later); err != nil {
		t.Fatal(err)
	}
	logsOutOnce(t, p)
}

// logsOutOnce checks that fleet logout ends the session that the plane knows, and then forgets it.
func logsOutOnce(t *testing.T, p *inprocess.Plane) {
	t.Helper()
	for range 2 {
		if _, errOut, exit := p.Run("logout"); exit != 0 || len(p.Asked) != 1 {
			t.Errorf("logout: got exit %v, stderr %q, Asked %v; want exit 0 and 1 entry in Asked", exit, errOut, p.Asked)
		}
	}
}

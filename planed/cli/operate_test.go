//go:build integration

package cli_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// aKey is a public key that belongs to nobody.
const aKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"

// killRounds returns how many times the test kills the plane. The environment variable FLEET_KILL_ROUNDS changes the
// number.
func killRounds(t *testing.T) int {
	n := 25
	if v := os.Getenv("FLEET_KILL_ROUNDS"); v != "" {
		if _, err := fmt.Sscan(v, &n); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// killed simulates a machine that keeps sending check-ins while the test kills the plane. Its fields hold what a real
// machine would store on disk.
type killed struct {
	*box
	current, next secret.Text
	generation    int64
	answered      int64 // the highest generation that the plane confirmed
}

// try sends a check-in with the next secret, and falls back to the current one if that is refused, as an agent does. It
// returns the HTTP status.
func (k *killed) try() (int, error) {
	for _, s := range []secret.Text{k.next, k.current} {
		if s.Empty() {
			continue
		}

		status, out, err := k.post(wire.PathCheckIn, s, dialIfRunning)
		if err != nil {
			return 0, err
		}
		if status == http.StatusUnauthorized && s == k.next {
			continue
		}

		if status == http.StatusOK {
			var a wire.CheckAnswer
			if err := json.Unmarshal(out, &a); err != nil {
				return 0, err
			}
			if s == k.next {
				k.current, k.next = k.next, secret.Text{}
				k.generation++
			}
			k.answered = max(k.answered, a.CredentialGeneration)
		}

		return status, nil
	}

	return http.StatusUnauthorized, nil
}

// In each round, the plane is killed after a different number of answers, so that many different
// crash points are tested.
func TestKilledPlaneKeepsAnsweredChanges(t *testing.T) { // R6, R20, R23
	t.Parallel()
	p := newPlane(t, "--test-floor", "1ms") // the machines rotate in a loop, without the normal floor of 10 seconds
	owner := p.owner()

	var boxes []*killed
	for range 4 {
		b := p.newBox()
		b.admit(owner, "")
		boxes = append(boxes, &killed{box: b, current: b.secret, generation: 1})
	}

	for round := range killRounds(t) {
		var wg sync.WaitGroup
		stop, answered := make(chan struct{}), make(chan struct{})
		for i, k := range boxes {
			wg.Go(func() {
				k.instance = fmt.Sprintf("r%dx%d", round, i)
				k.seq = 0
				for {
					select {
					case <-stop:
						return
					default:
					}

					status, err := k.try()
					if err != nil {
						return // the plane was killed
					}

					if status != http.StatusOK {
						t.Errorf("machine %d: %d", i, status)
						return
					}

					select {
					case answered <- struct{}{}:
					case <-stop:
						return
					}

					if k.next.Empty() {
						k.next = secret.New("fm_")
					}

					body, _ := json.Marshal(wire.RotateRequest{NewGeneration: k.generation + 1, NewSecretDigest: k.next.Digest().Hex()})
					if status, _, err := k.post(wire.PathRotate, k.current, string(body)); err != nil {
						return
					} else if status != http.StatusOK && status != http.StatusConflict {
						t.Errorf("machine %d: rotate: %d", i, status)
						return
					}
				}
			})
		}

		failed := make(chan struct{})
		go func() { wg.Wait(); close(failed) }()
		for range 3 * round {
			select {
			case <-answered:
			case <-failed:
				t.FailNow() // all machines have stopped checking in because of errors
			}
		}

		p.kill()
		close(stop)
		wg.Wait()
		for _, k := range boxes {
			k.http.CloseIdleConnections()
		}

		if round%8 == 0 {
			if out, errOut, exit := planed(t, "check", "--data", p.dir); exit != 0 {
				t.Fatalf("round %d: %s%s", round, out, errOut)
			}
		}

		p.start()
		for i, k := range boxes {
			k.instance, k.seq = fmt.Sprintf("c%dx%d", round, i), 0
			status, err := k.try()
			switch {
			case err != nil:
				t.Fatal(err)
			case status != http.StatusOK:
				t.Fatalf("round %d: machine %d is locked out: %d", round, i, status)
			}

			m, err := owner.Machine(t.Context(), k.id)
			if err != nil || m.Credential.Generation < k.answered || m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning {
				t.Fatalf("round %d: machine %d: %+v %v", round, i, m, err)
			}

			// Admitting the installation again creates no second machine and
			// replaces nothing.
			if a, err := owner.Admit(t.Context(), wire.AdmitRequest{InstallationDigest: k.installation.Digest().Hex(),
				CredentialDigest: secret.New("fm_").Digest().Hex()}); err != nil || a.Machine != k.id || a.Status != wire.AdmitAlreadyActive {
				t.Fatalf("Admit: got %+v, error %v; want Machine = %v, Status = wire.AdmitAlreadyActive and no error", a, err, k.id)
			}
		}

		if l, err := owner.Machines(t.Context(), wire.MachineFilter{}); err != nil || len(l.Machines) != len(boxes) {
			t.Fatalf("Machines: got %v, error %v; want every admitted machine", len(l.Machines), err)
		}
	}

	if code := p.term(); code != 0 {
		t.Fatalf("term: got code %v, p.log %v; want code 0", code, p.log)
	}
	mustPlaned(t, "check", "--data", p.dir)
}

func TestSIGTERMFinishesRequests(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "")
	b.mustCheckIn(dialIfRunning)

	var wg sync.WaitGroup
	answered := make(chan string, 512)
	for range 8 {
		wg.Go(func() {
			for {
				a, err := owner.Admit(t.Context(), wire.AdmitRequest{
					InstallationDigest: secret.New("").Digest().Hex(),
					CredentialDigest:   secret.New("").Digest().Hex(),
				})
				if err != nil {
					return
				}
				answered <- a.Machine
				if len(answered) > 400 {
					return
				}
			}
		})
	}

	first := <-answered
	if code := p.term(); code != 0 {
		t.Fatalf("exit %d\n%s", code, p.log)
	}

	wg.Wait()
	close(answered)
	if _, err := os.Lstat(filepath.Join(p.dir, "admin.sock")); err == nil {
		t.Error("the admin socket was not removed")
	}

	p.start()
	for id := range answered {
		if _, err := owner.Machine(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}

	if m, err := owner.Machine(t.Context(), first); err != nil || m.Presence != wire.Never {
		t.Fatalf("Machine: got %+v, error %v; want Presence = wire.Never and no error", m, err)
	}
	if m, err := owner.Machine(t.Context(), b.id); err != nil || m.LastCheck == nil || m.Presence != wire.Present {
		t.Fatal("the last flush was lost", m.LastCheck, m.Presence, err)
	}
}

func TestInitFinishesAfterInterruption(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	args := []string{"init", "--data", dir, "--url", "https://plane.example", "--owner", "dana"}
	for files := range 40 { // planed is killed when the directory has this many files
		cmd := exec.Command(binary(), args...)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		ended := make(chan struct{})
		go func() { cmd.Wait(); close(ended) }()
		for running := true; running; {
			entries, _ := os.ReadDir(dir)
			select {
			case <-ended:
				running = false
			default:
				running = len(entries) < files
			}
		}

		cmd.Process.Kill()
		<-ended
		if _, err := os.Stat(filepath.Join(dir, "plane.json")); err == nil {
			break
		}

		if _, errOut, exit := planed(t, "serve", "--data", dir); exit != fault.NotFound {
			t.Fatalf("planed serve: got exit %v, stderr %q; want exit fault.NotFound", exit, errOut)
		}
	}

	out, errOut, exit := planed(t, args...)
	if exit != 0 && exit != fault.Refused {
		t.Fatalf("planed init: got exit %v, stdout %q, stderr %q; want exit 0 or a refusal", exit, out, errOut)
	}

	key, err := os.ReadFile(filepath.Join(dir, "root.key"))
	if err != nil {
		t.Fatal(err)
	}

	if _, errOut, exit := planed(t, args...); exit != fault.Refused || !strings.Contains(errOut, "already") {
		t.Fatalf(`planed: got exit %v, stderr %q; want exit fault.Refused and stderr containing "already"`, exit, errOut)
	}
	if again, err := os.ReadFile(filepath.Join(dir, "root.key")); err != nil || !bytes.Equal(key, again) {
		t.Fatal("the root key was changed", err)
	}

	mustPlaned(t, "check", "--data", dir)
	for _, f := range []string{"root.key", "intermediate.key", "owner.invite", "plane.db", "plane.json"} {
		st, err := os.Stat(filepath.Join(dir, f))
		if err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("os.Stat: got %v, mode %v, error %v; want mode 0600 and no error", f, st.Mode(), err)
		}
	}
}

func TestDamagedStoreIsExplained(t *testing.T) {
	t.Parallel()
	p := initPlane(t, filepath.Join(t.TempDir(), "data"))
	file := filepath.Join(p.dir, "plane.db")
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for name, b := range map[string][]byte{"empty": {}, "damaged": bytes.Repeat([]byte("x"), len(whole)), "cut": whole[:5000]} {
		if err := os.WriteFile(file, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, errOut, exit := planed(t, "serve", "--data", p.dir); exit != fault.Failure ||
			!strings.Contains(errOut, "store") || strings.Contains(errOut, "panic") {
			t.Errorf(`%s: planed serve: got exit %d, stderr %s; want exit fault.Failure, stderr containing "store" and without "panic"`, name, exit, errOut)
		}
	}
}

func TestMaintenanceOfRunningAndStoppedPlane(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "web")
	b.mustCheckIn(dialIfRunning)

	out, errOut, exit := planed(t, "status", "--data", p.dir, "--json")
	var st struct {
		Schema   string `json:"schema"`
		Machines int    `json:"machines"`
		CAPin    string `json:"ca_pin"`
	}

	if err := json.Unmarshal([]byte(out), &st); err != nil || exit != 0 || st.Machines != 1 || st.CAPin != p.pin || st.Schema != "fleet.plane-status/v1" {
		t.Fatalf("planed status: got output %v, stderr %q, error %v; want exit 0, 1 machine and the plane's pin", out, errOut, err)
	}

	copied := filepath.Join(t.TempDir(), "copy.db")
	mustPlaned(t, "backup", "--data", p.dir, copied)
	if st, err := os.Stat(copied); err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("os.Stat(copied): got %v, error %v; want mode 0600 and no error", st, err)
	}

	if _, _, exit := planed(t, "backup", "--data", p.dir, copied); exit != fault.Refused {
		t.Error("a backup was overwritten")
	}

	out, errOut, exit = planed(t, "recover-owner", "--data", p.dir)
	if exit != 0 {
		t.Fatalf("planed recover-owner: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	inv, err := durable.ReadPrivate(strings.TrimSpace(out), 1000)
	if err != nil {
		t.Fatal(err)
	}

	again, err := p.login(newKey(t), string(inv))
	if err != nil {
		t.Fatal(err)
	}

	if w, err := again.Whoami(t.Context()); err != nil || w.Name != "dana" || w.Role != wire.RoleOwner {
		t.Fatalf(`Whoami: got %+v, error %v; want Name = "dana", Role = wire.RoleOwner and no error`, w, err)
	}

	a, err := again.Audit(t.Context(), planeclient.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	seen := false
	for _, e := range a.Entries {
		seen = seen || e.Actor == "local:recover-owner"
	}

	if !seen {
		t.Error("the recovery is not in the audit log")
	}

	p.term()
	if _, errOut, exit := planed(t, "status", "--data", p.dir); exit != fault.Unreachable || !strings.Contains(errOut, "not running") {
		t.Errorf(`planed status: got exit %v, stderr %q; want exit fault.Unreachable and stderr containing "not running"`, exit, errOut)
	}

	if out, errOut, exit := planed(t, "recover-owner", "--data", p.dir, "--json"); exit != 0 || !strings.Contains(out, "owner.invite") {
		t.Errorf(`planed recover-owner: got exit %v, stdout %q, stderr %q; want exit 0 and stdout containing "owner.invite"`, exit, out, errOut)
	}
}

// Machines and people connect from an address that appears nowhere else. The test
// searches for it in everything that the plane writes.
func TestFilesAndLogContainNoAddress(t *testing.T) { // R18
	t.Parallel()
	const from = "127.77.66.55"
	sink := filepath.Join(t.TempDir(), "audit.jsonl")
	p := newPlane(t, "--log-level", "debug", "--audit-sink", sink)
	owner := p.owner()
	b := p.newBox()
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	b.http.Transport.(*http.Transport).DialContext = dialer.DialContext
	b.admit(owner, "")
	b.mustCheckIn(`{"name":"` + from + `","boot":"` + from + `","version":"` + from +
		`","lifecycle":{"state":"running"},"readiness":{"blockers":[{"code":"no_route","detail":"cannot reach ` +
		from + `:22","remedy":"ping ` + from + `"}]}}`)
	b.checkIn("<html>")
	if status, _, err := b.post(wire.PathLogin, secret.New("x"), `{"nonce":"x"}`); err != nil || status == http.StatusOK {
		t.Fatalf("request to PathLogin: got status %v, error %v; want status other than 200 and no error", status, err)
	}

	if status, _, err := b.post(wire.PathLogin, secret.New("x"),
		`{"nonce":"x","url":"`+p.url+`","public_key":"`+aKey+`"}`); err != nil || status != http.StatusUnauthorized {
		t.Fatalf("request to PathLogin: got status %v, error %v; want status 401 and no error", status, err)
	}

	// Make net/http log an error that contains the address.
	c, err := dialer.Dial("tcp", "127.0.0.1"+p.url[strings.LastIndex(p.url, ":"):])
	if err != nil {
		t.Fatal(err)
	}

	c.Write([]byte("GET / HTTP/1.1\r\n\r\n"))
	c.Close()
	p.until("net/http has logged the error", func() bool { return strings.Contains(p.log.String(), "TLS handshake error") })
	p.until("the sink has the entries", func() bool {
		b, err := os.ReadFile(sink)
		return err == nil && bytes.Contains(b, []byte("machine.admit"))
	})

	p.term()
	if strings.Contains(p.log.String(), from) {
		t.Errorf("the log contains the address:\n%s", p.log)
	}

	files := []string{sink}
	filepath.WalkDir(p.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			files = append(files, path)
		}
		return nil
	})

	for _, f := range files {
		content, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Contains(content, []byte(from)) {
			t.Errorf("%s contains the address", f)
		}
		if bytes.Contains(content, []byte(b.secret.Reveal())) || bytes.Contains(content, []byte(b.installation.Reveal())) {
			t.Errorf("%s holds a secret", f) // R24
		}
	}
}

func TestInvalidArgumentsAreUsageErrors(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	for _, args := range [][]string{
		{"serve"},
		{"init", "--data", dir},
		{"init", "--data", dir, "--url", "http://plane.example"},
		{"init", "--data", dir, "--url", "https://plane.example/path"},
		{"serve", "--data", dir, "--check-rate", "-1"},
		{"serve", "--data", dir, "--check-interval", "5s"},
		{"serve", "--data", dir, "--test-floor", "11s"},
		{"serve", "--data", dir, "--test-silence", "1m"},
		{"serve", "--data", dir, "--metrics-listen", "0.0.0.0:9"},
		{"serve", "--data", dir, "--tls-cert", "x"},
		{"serve", "--data", dir, "--nonsense"},
		{"backup", "--data", dir},
		{"nonsense"},
	} {
		if _, errOut, exit := planed(t, args...); exit != fault.Usage || errOut == "" {
			t.Errorf("%v: planed: got exit %d, stderr %s; want exit fault.Usage and non-empty stderr", args, exit, errOut)
		}
	}

	if _, err := os.Stat(dir); err == nil {
		t.Error("a refused command created the directory")
	}
}

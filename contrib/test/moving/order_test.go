//go:build integration

package moving_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// ask sends a request about an order to the plane, as the person who is logged in. It returns the order
// in the plane's answer.
func (w *world) ask(method, path string, body any) (o wire.OrderRecord, err error) {
	w.t.Helper()
	getenv := func(k string) string {
		for _, e := range w.env {
			if v, ok := strings.CutPrefix(e, k+"="); ok {
				return v
			}
		}
		return ""
	}

	p, err := localstate.DirsOf(getenv).OpenPlane("")
	if err != nil {
		return o, err
	}

	token, err := p.Login().SessionToken()
	if err != nil {
		return o, err
	}

	var content []byte
	if body != nil {
		if content, err = json.Marshal(body); err != nil {
			return o, err
		}
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.RootsPEM()))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}

	req, err := http.NewRequestWithContext(w.t.Context(), method, w.url+path, bytes.NewReader(content))
	if err != nil {
		return o, err
	}

	req.Header.Set("Authorization", "Bearer "+token.Reveal())
	resp, err := client.Do(req)
	if err != nil {
		return o, err
	}
	defer resp.Body.Close()

	if resp.StatusCode >= 300 {
		return o, fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}

	return o, json.NewDecoder(resp.Body).Decode(&o)
}

// withoutBlockers copies agentd from dir, adds probes that find nothing, and returns the path of the copy.
func withoutBlockers(t testing.TB, dir string) string {
	copies := t.TempDir()
	for _, name := range []string{"agentd", "agentd-shim"} {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = programs.WriteExecutable(filepath.Join(copies, name), b)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	probes := "#!/bin/sh\necho '{\"schema\":\"" + wire.SchemaFindings + "\",\"probes\":[]}'\n"
	if err := programs.WriteExecutable(filepath.Join(copies, "agentd-probes"), []byte(probes)); err != nil {
		t.Fatal(err)
	}

	return filepath.Join(copies, "agentd")
}

// agentForOrders starts a machine that accepts the person's orders.
func (w *world) agentForOrders(name string) *agent {
	a := w.agent(name, readFile(w.t, w.data+"/root.pem"))
	a.takes(w.key)
	a.stop()
	if err := os.WriteFile(a.data+"/installation", []byte(strings.Repeat("ab", 16)+"\n"), 0o600); err != nil {
		w.t.Fatal(err)
	}
	a.start()
	return a
}

// job is an order whose command runs until the test lets it finish, and then exits with the code 3.
type job struct {
	w    *world
	path string // of the order at the plane
	file string // FILE.ran gets a line for each start of the command, and the command ends when FILE.end exists
}

// submit signs an order for the machine and submits it. agentd need not run.
func (a *agent) submit(id string) *job {
	a.w.t.Helper()
	return a.submitChanged(id, func(*wire.Order) {})
}

// submitChanged is like submit, and lets change() alter the order before it is signed.
func (a *agent) submitChanged(id string, change func(*wire.Order)) *job {
	w, t := a.w, a.w.t
	t.Helper()
	audienceKey := a.audienceKey()
	machine := w.show(a.name).ID
	j := &job{w: w, path: wire.PathOrders + "/" + machine + "/" + id, file: w.root + "/" + a.name + "/" + id}

	// The command also ends when FILE.ran is removed, so that it does not outlive a failed test.
	const script = `echo run >>"$0.ran"; while [ -e "$0.ran" ] && [ ! -e "$0.end" ]; do sleep 0.05; done; exit 3`
	o := &wire.Order{Schema: wire.SchemaOrderText, ID: id, Machine: machine, Audience: audienceKey.Audience, Recipient: audienceKey.EncryptionKey,
		Argv:     []wire.Exact{"sh", "-c", script, wire.Exact(j.file)},
		TimeoutS: int64(eventTimeout.Seconds()), SignedAt: wire.HashedTime{Time: time.Now()}, ExpiresAt: wire.HashedTime{Time: time.Now().Add(time.Hour)}}
	change(o)

	text, err := o.TextToSign()
	if err != nil {
		t.Fatal(err)
	}

	s, err := audienceKey.SealOrder(o, text, w.sign(text))
	if err != nil {
		t.Fatal(err)
	}

	batch := wire.BatchSubmission{BatchID: id, Orders: []wire.OrderSubmission{*s}}
	if o.Release != nil {
		batch.About = &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: o.Release}
	}

	if o.Release != nil || o.Repair { // the plane accepts these only in a batch
		_, err = w.ask("POST", wire.PathBatches, batch)
	} else {
		_, err = w.ask("POST", wire.PathOrders, s)
	}
	if err != nil {
		t.Fatal(err)
	}

	return j
}

// audienceKey returns the key to which the machine's orders and stops are encrypted.
func (a *agent) audienceKey() orderformat.AudienceKey {
	a.w.t.Helper()
	out := a.w.must(a.w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run)
	key, err := orderformat.ParseAudienceKey(strings.TrimSpace(out))
	if err != nil {
		a.w.t.Fatal(err)
	}
	return key
}

// sign returns the user's signature for an order or a stop.
func (w *world) sign(text []byte) []byte {
	w.t.Helper()
	key, err := artifact.LoadSignKey(w.key)
	if err != nil {
		w.t.Fatal(err)
	}

	signature, err := artifact.Sign(text, key, wire.NamespaceOrder)
	if err != nil {
		w.t.Fatal(err)
	}

	return signature
}

// reaches waits until the plane shows the order in the given state.
func (j *job) reaches(state string) (got wire.OrderRecord) {
	j.w.t.Helper()
	j.w.poll(j.path+" to be "+state, func() error {
		var err error
		got, err = j.w.ask("GET", j.path, nil)
		if err == nil && got.State != state {
			err = fmt.Errorf("it is %s %s %v", got.State, got.Code, got.WaitsFor)
		}
		if err == nil && state == wire.OrderRunning { // the report comes just before the start
			_, err = os.Stat(j.file + ".ran")
		}
		return err
	})

	return got
}

// finish lets the command end.
func (j *job) finish() {
	j.w.t.Helper()
	if err := os.WriteFile(j.file+".end", nil, 0o600); err != nil {
		j.w.t.Fatal(err)
	}
}

// ranOnce waits until the plane knows the command's exit code, and checks that the command has started only once.
func (j *job) ranOnce() {
	j.w.t.Helper()
	if got := j.reaches(wire.OrderDone); got.Exit == nil || *got.Exit != 3 {
		j.w.t.Errorf("reaches(wire.OrderDone): got %+v, want Exit set and *got.Exit = 3", got)
	}
	if starts := readFile(j.w.t, j.file+".ran"); starts != "run\n" {
		j.w.t.Errorf("%s ran like this: %q", j.path, starts)
	}
}

// An order must run only once, and the plane must learn how it ended, although the plane and agentd are
// killed while the order runs.
func TestOrderEndsAlthoughPlaneAndAgentAreKilled(t *testing.T) { // R38
	t.Parallel()
	w := newWorldOf(t, "planed", withoutBlockers(t, bin))
	a := w.agentForOrders("box")
	j := a.submit("job")
	j.reaches(wire.OrderRunning)
	w.plane.end(syscall.SIGKILL)
	a.stop()
	j.finish()
	w.serve()
	a.start()
	j.ranOnce()
}

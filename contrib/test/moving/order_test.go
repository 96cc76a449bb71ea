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
	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/order"
	"fleet.example/fleet/core/wire"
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
	p, err := operator.DirsOf(getenv).OpenPlane("")
	if err != nil {
		return o, err
	}
	token, err := p.Session()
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

// An order must run only once, and the plane must learn how it ended, although the plane and agentd are
// killed while the order runs.
func TestOrderEndsAlthoughPlaneAndAgentAreKilled(t *testing.T) { // R38
	t.Parallel()
	w := newWorldOf(t, "planed", withoutBlockers(t, bin))
	a := w.agentForOrders("box")
	address, err := order.ParseAddress(strings.TrimSpace(w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run)))
	if err != nil {
		t.Fatal(err)
	}
	key, err := artifact.LoadSignKey(w.key)
	if err != nil {
		t.Fatal(err)
	}

	ran, stop := w.root+"/ran", w.root+"/stop"
	o := &wire.Order{Schema: wire.SchemaOrderText, ID: "job", Machine: w.show("box").ID, Audience: address.Audience, Recipient: address.Recipient,
		Argv:     []wire.Exact{"sh", "-c", wire.Exact("echo run >>" + ran + "; until [ -e " + stop + " ]; do sleep 0.05; done; exit 3")},
		TimeoutS: int64(patience.Seconds()), SignedAt: wire.HashedTime{Time: time.Now()}, ExpiresAt: wire.HashedTime{Time: time.Now().Add(time.Hour)}}
	text, err := o.Text()
	if err != nil {
		t.Fatal(err)
	}
	signature, err := artifact.Sign(text, key, wire.NamespaceOrder)
	if err != nil {
		t.Fatal(err)
	}
	s, err := address.Submission(o, text, signature)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.ask("POST", wire.PathOrders, s); err != nil {
		t.Fatal(err)
	}
	at := wire.PathOrders + "/" + o.Machine + "/" + o.ID
	var got wire.OrderRecord
	reaches := func(state string) {
		t.Helper()
		w.poll("the order to be "+state, func() error {
			var err error
			if got, err = w.ask("GET", at, nil); err == nil && got.State != state {
				err = fmt.Errorf("it is %s %s %v", got.State, got.Code, got.WaitsFor)
			}
			return err
		})
	}
	reaches(wire.OrderRunning)
	w.plane.end(syscall.SIGKILL)
	a.stop()
	if err := os.WriteFile(stop, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w.serve()
	a.start()
	reaches(wire.OrderDone)
	if got.Exit == nil || *got.Exit != 3 {
		t.Errorf("%+v", got)
	}
	if b := readFile(t, ran); b != "run\n" {
		t.Errorf("the order ran like this: %q", b)
	}
}

//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
)

type seen = fakeplane.Seen

func TestInstalledSecretIsReplacedAfterFirstCheckIn(t *testing.T) { // R1, R20
	t.Parallel()
	m, p, doc := installed(t)
	m.probeWith("while kill -0 $PPID; do sleep 0.1; done") // the probes never finish
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })
	m.waitFor("the promotion on disk", func() bool {
		b, _ := os.ReadFile(m.data + "/credential")
		_, err := os.Stat(m.data + "/credential.next")
		return !bytes.Contains(b, []byte(doc.Secret)) && os.IsNotExist(err)
	})

	if b, _ := os.ReadFile(m.data + "/credential.previous"); !bytes.Contains(b, []byte(doc.Secret)) {
		t.Fatal("the previous credential was not kept")
	}

	var first seen
	for _, s := range p.Seen() {
		if s.Path == wire.PathCheckIn {
			first = s
			break
		}
	}

	if first.Mark.Seq != 1 || first.Mark.LastMark != "" || first.Body.AgentVersion != "1.2.3" ||
		first.Body.Readiness != nil || first.Body.Lifecycle.State != wire.ReportedRunning {
		t.Fatalf("first check-in: got %+v, want sequence 1, no mark, version 1.2.3, running and no readiness", first)
	}

	p.Await(t, "an echoed mark", func(s seen) bool { return s.Mark.Seq == 3 && s.Mark.LastMark == "m2" }) // R28
	s := m.waitForStatus("an ok credential", func(s wire.AgentStatus) bool {
		return s.CredentialState == wire.CredentialOK && s.CredentialGeneration == 2
	})
	if s.Machine != doc.MachineID || s.LastCheckIn == nil || !s.LastCheckIn.OK || s.PlaneURL != p.URL {
		t.Fatalf("status: got %+v, want a successful check-in at the plane", s)
	}

	id, err := m.client().Identity(ctx(t))
	if err != nil || id.ConfirmedRow == nil || !id.ConfirmedRow.Fresh || id.ConfirmedRow.MachineID != doc.MachineID || len(id.OrderAudience) != 64 {
		t.Fatalf("Identity: got %+v, error %v; want a fresh record of this machine and an order audience", id, err)
	}
}

func TestRequestedRotationHappensOnce(t *testing.T) { // R16
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })
	want := time.Now().UTC().Truncate(time.Millisecond)

	p.Lock()
	p.Requests.RotateRequestedAt = &want
	p.Unlock()

	p.Await(t, "the echo", func(s seen) bool {
		return s.Body.EchoedRequests.RotateRequestedAt != nil && s.Body.EchoedRequests.RotateRequestedAt.Equal(want) && s.Generation == 3
	})
	m.kill() // after the restart, only the credential file shows that the request was answered
	n := len(p.Seen())
	m.start()
	p.Await(t, "more checks", func(s seen) bool { return len(p.Seen()) > n+3 })

	p.Lock()
	defer p.Unlock()

	if p.Generation != 3 {
		t.Fatalf("generation %d: an answered request was answered again", p.Generation)
	}
}

func TestDeletedMachineStopsCheckingInUntilReinstalled(t *testing.T) { // R22, R23
	t.Parallel()
	m, p, _ := installed(t)

	p.Lock()
	p.TestFloorS = 1 // agentd waits six times TestFloorS (6 s) before it confirms a deletion
	p.Unlock()

	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

	p.Lock()
	p.Deleted = true
	p.Unlock()

	s := m.waitForStatus("revoked", func(s wire.AgentStatus) bool { return s.State == "revoked" })
	if s.CredentialState != wire.CredentialRevoked || !m.running() {
		t.Fatalf("status: got %+v, want a running agent with a revoked credential", s)
	}

	var refused []seen
	for _, s := range p.Seen() {
		if s.Status == http.StatusGone && s.Path == wire.PathCheckIn && s.Body.Lifecycle.State == wire.ReportedRunning {
			refused = append(refused, s)
		}
	}

	if len(refused) != 2 || refused[1].At.Sub(refused[0].At) < 6*time.Second {
		t.Fatalf("%d refusals, want two at least 6 s apart", len(refused))
	}

	m.waitFor("the mark on disk", func() bool { _, err := os.Stat(m.data + "/revoked"); return err == nil })
	for _, f := range []string{"/credential", "/credential.previous"} {
		if _, err := os.Stat(m.data + f); err != nil {
			t.Fatal("a credential was discarded", err)
		}
	}

	m.kill()
	n := len(p.Seen())
	m.start()
	if s := m.status(); s.State != "revoked" || len(p.Seen()) != n {
		t.Fatalf("status: got %+v, want state revoked and no further requests", s)
	}

	p2, doc2 := fakeplane.Start(t)
	m.install(doc2)
	p2.Await(t, "a check of the new machine", isCheckIn)
	m.waitForStatus("the new machine", func(s wire.AgentStatus) bool { return s.State == "running" && s.Machine == doc2.MachineID })
}

func TestBadResponsesDoNotChangeCredential(t *testing.T) { // R22
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

	for name, answer := range map[string]func(w http.ResponseWriter, r *http.Request) bool{
		"captive portal": func(w http.ResponseWriter, _ *http.Request) bool {
			io.WriteString(w, "<html>please log in</html>")
			return true
		},
		"redirect": func(w http.ResponseWriter, r *http.Request) bool {
			w.Header().Set("Location", p.URL+"/login")
			w.WriteHeader(http.StatusFound)
			return true
		},
		"revoked for another machine": func(w http.ResponseWriter, _ *http.Request) bool {
			fakeplane.Refuse(w, http.StatusGone, wire.CodeRevoked, wire.NewMachineID())
			return true
		},
		"revoked with another status": func(w http.ResponseWriter, _ *http.Request) bool {
			fakeplane.Refuse(w, http.StatusForbidden, wire.CodeRevoked, p.Machine)
			return true
		},
		"server error": func(w http.ResponseWriter, _ *http.Request) bool { w.WriteHeader(500); return true },
		"truncated answer": func(w http.ResponseWriter, _ *http.Request) bool {
			fmt.Fprintf(w, `{"machine":%q,"interval_s":0.`, p.Machine)
			return true
		},
		"answer that ends early": func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Length", "500")
			fmt.Fprintf(w, `{"machine":%q,"interval_s":1}`, p.Machine)
			return true
		},
		"captive portal with a status of its own": func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(http.StatusNetworkAuthenticationRequired)
			io.WriteString(w, "<html>please log in</html>")
			return true
		},
		"oversized answer": func(w http.ResponseWriter, _ *http.Request) bool { w.Write(make([]byte, 1<<20)); return true },
		"another machine's answer": func(w http.ResponseWriter, _ *http.Request) bool {
			fmt.Fprintf(w, `{"machine":%q,"interval_s":0.1}`, wire.NewMachineID())
			return true
		},
		"unauthorized": func(w http.ResponseWriter, _ *http.Request) bool {
			fakeplane.Refuse(w, http.StatusUnauthorized, wire.CodeUnauthorized, "")
			return true
		},
	} {
		m.waitFor("the promotion on disk", func() bool { _, err := os.Stat(m.data + "/credential.next"); return os.IsNotExist(err) })
		before, _ := os.ReadFile(m.data + "/credential")

		p.Lock()
		n := p.Count()
		p.Answer = answer
		p.Unlock()

		p.Await(t, name, func(seen) bool { return len(p.Seen()) >= n+3 })
		p.Lock()
		p.Answer = nil
		n = p.Count()
		p.Unlock()

		p.Await(t, "a check after "+name, func(seen) bool { return slices.ContainsFunc(p.Seen()[n:], isCheckIn) })
		if after, _ := os.ReadFile(m.data + "/credential"); !bytes.Equal(before, after) || !m.running() {
			t.Fatalf("%s: the credential changed, or agentd exited", name)
		}
	}
}

func TestAgentRecoversFromLostResponses(t *testing.T) { // R19, R22
	t.Parallel()
	m, p, doc := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

	p.Lock()
	p.LoseAnswers = true
	n := p.Count()
	p.Unlock()

	p.Await(t, "lost answers", func(seen) bool { return len(p.Seen()) > n+3 })
	m.waitForStatus("a failed check", func(s wire.AgentStatus) bool {
		return s.LastCheckIn != nil && !s.LastCheckIn.OK && s.LastCheckIn.Error != ""
	})
	if c := m.status().CredentialState; c != wire.CredentialOK {
		t.Fatalf("credential is %s after a lost response", c)
	}

	p.Lock()
	p.LoseAnswers = false
	p.Unlock()
	m.waitForStatus("a good check", func(s wire.AgentStatus) bool { return s.LastCheckIn.OK && s.Machine == doc.MachineID })
}

func TestDamagedCredentialIsReportedAndKept(t *testing.T) { // R21
	t.Parallel()
	m, p, doc := installed(t)
	if err := os.WriteFile(m.data+"/credential", []byte(`{"schema":"fleet.machine-se`), 0o600); err != nil {
		t.Fatal(err)
	}

	m.start()
	s := m.waitForStatus("the blocker for the damaged file", func(s wire.AgentStatus) bool {
		return s.CredentialState == wire.CredentialMissing && len(s.Blockers) > 0
	})
	if s.Blockers[0].Code != "credential_damaged" || !m.running() {
		t.Fatalf("status: got %+v, want a running agent with the blocker credential_damaged", s)
	}

	m.install(doc) // the running agent uses the credential immediately
	p.Await(t, "a check", isCheckIn)
	if b, err := os.ReadFile(m.data + "/credential.damaged"); err != nil || !bytes.HasPrefix(b, []byte("{")) {
		t.Fatal("the damaged file was not kept", err)
	}
}

func TestInstallNeverReplacesAWorkingCredential(t *testing.T) { // R6
	t.Parallel()
	m, p, doc := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })
	m.waitFor("the promotion on disk", func() bool { _, err := os.Stat(m.data + "/credential.next"); return os.IsNotExist(err) })
	m.waitFor("the row on disk", func() bool { _, err := os.Stat(m.data + "/row.json"); return err == nil })
	m.install(doc) // installing the same credential again changes nothing

	other := doc
	other.Secret = "fm_" + strings.Repeat("x", 43)
	b, _ := json.Marshal(other)
	before, _ := os.ReadFile(m.data + "/credential")
	if _, errOut, exit := m.agentd(string(b), "credential", "install"); exit != 9 || strings.Contains(errOut, other.Secret) {
		t.Fatalf("exit %d: %s", exit, errOut)
	}

	if after, _ := os.ReadFile(m.data + "/credential"); !bytes.Equal(before, after) {
		t.Fatal("the credential was replaced")
	}

	for _, bad := range []string{"", "{", `{"schema":"fleet.credential/v1"}`, strings.Repeat("x", 1<<20), string(b[:len(b)-5])} {
		if _, errOut, exit := m.agentd(bad, "credential", "install"); exit != 2 || strings.Contains(errOut, "fm_") {
			t.Errorf("%.20q: exit %d: %s", bad, exit, errOut)
		}
	}
}

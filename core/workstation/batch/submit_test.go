package batch

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// securityKey counts its touches.
type securityKey struct {
	namespaces []string
	untouched  int // the signature that fails, counted from 1
}

func (k *securityKey) NeedsTouch() (bool, error) { return true, nil }

func (k *securityKey) Sign(_ []byte, namespace string) ([]byte, error) {
	k.namespaces = append(k.namespaces, namespace)
	if len(k.namespaces) == k.untouched {
		return nil, errors.New("not touched")
	}
	return []byte("-----END SSH SIGNATURE-----\n"), nil
}

func (k *securityKey) PublicKey() (ssh.PublicKey, error) { return nil, errors.ErrUnsupported }

// notes is a Printer that keeps all lines.
type notes struct{ bytes.Buffer }

func (n *notes) Notef(format string, args ...any)    { fmt.Fprintf(n, format+"\n", args...) }
func (n *notes) Verbosef(format string, args ...any) { n.Notef(format, args...) }
func (n *notes) PrintEarlyFailures([]Target) bool    { return false }

// bench is a client with a fake plane. All machines have the same key for orders.
type bench struct {
	*Client
	key        securityKey
	machineKey *orderformat.DecryptionKey
	machines   []lookup.Machine
	notes      notes

	get      http.HandlerFunc // if set, it serves all GET requests
	older    []string
	parts    []wire.BatchSubmission
	largest  int // the size of the largest request, in bytes
	downFrom int // the first part that the plane does not answer, counted from 1
}

func newBench(t *testing.T, machines int) *bench {
	b := new(bench)
	server := httptest.NewTLSServer(b)
	t.Cleanup(server.Close)

	roots := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	env := map[string]string{"HOME": t.TempDir()}
	dirs := localstate.DirsOf(func(name string) string { return env[name] })
	plane, loginErr := dirs.SaveLogin(t.Context(), server.URL, roots, "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
	client, clientErr := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: roots, Token: secret.FromString("fs_x")})

	key, keyErr := orderformat.NewDecryptionKey()
	if err := errors.Join(loginErr, clientErr, keyErr); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)

	b.machineKey = key
	b.Client = &Client{Finder: NewFinder(plane, client, &b.notes), SigningKey: &b.key}
	audienceKey := orderformat.AudienceKey{Audience: strings.Repeat("a1", 32), EncryptionKey: key.Recipient()}
	for i := range machines {
		m := lookup.Machine{ID: wire.NewMachineID(), Name: fmt.Sprint("box", i)}
		b.machines = append(b.machines, m)
		if err := plane.MachineKeys().SaveAudienceKey(m.ID, localstate.AudienceKeyRecord{Value: audienceKey.String()}); err != nil {
			t.Fatal(err)
		}
	}

	return b
}

func (b *bench) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
	if b.get != nil && r.Method == http.MethodGet {
		b.get(w, r)
		return
	}

	if r.URL.Path == wire.PathOrderSupport {
		json.NewEncoder(w).Encode(wire.OrderSupport{OlderAgentMachines: b.older})
		return
	}

	body, _ := io.ReadAll(r.Body)
	if len(b.parts)+1 == b.downFrom {
		w.WriteHeader(http.StatusServiceUnavailable)
		json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeBusy}})
		return
	}

	var part wire.BatchSubmission
	json.Unmarshal(body, &part)
	b.parts = append(b.parts, part)
	b.largest = max(b.largest, len(body))

	var answer wire.BatchSubmitted
	for _, s := range part.Orders {
		o := wire.OrderRecord{ID: s.ID, Machine: s.MachineID, Batch: part.BatchID, Submitter: "dana", State: wire.OrderWaiting}
		answer.Results = append(answer.Results, wire.OrderResult{Order: &o})
	}
	json.NewEncoder(w).Encode(answer)
}

func (b *bench) submit(t *testing.T, script string) (*Plan, error) {
	work := orderspec.Work{Argv: []wire.Exact{"up.sh"}, Script: []byte(script), InTurn: true, Lifetime: time.Hour}
	plan, err := b.Prepare(t.Context(), Request{BatchID: "b", Jobs: []Job{{FirstRoundOrderID: "b", Work: work, Machines: b.machines}}})
	if err != nil {
		t.Fatal(err)
	}
	return plan, plan.SignAndSubmit(t.Context())
}

func TestBatchIsSignedOnceAndOlderAgentsGetWhatTheyUnderstand(t *testing.T) {
	b := newBench(t, 5)
	b.older = []string{b.machines[1].ID, b.machines[3].ID}
	if _, err := b.submit(t, "true\n"); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(b.key.namespaces, []string{wire.NamespaceBatch, wire.NamespaceOrder, wire.NamespaceOrder}) ||
		!strings.HasPrefix(b.notes.String(), "fleet: you will need to touch your security key 3 times") {
		t.Errorf("signed %q, and said:\n%s", b.key.namespaces, &b.notes)
	}

	for _, s := range b.parts[0].Orders {
		older := slices.Contains(b.older, s.MachineID)
		text, _, err := b.machineKey.DecryptSignedText(s.SealedOrder)
		if err == nil && !older {
			text, _, err = orderformat.ParseLeaf(text)
		}
		if err != nil {
			t.Fatal(err)
		}

		o, err := wire.ParseOrder(text)
		if err != nil || o.Machine != s.MachineID || o.NeedsBatchFeature() == older || !s.InTurn {
			t.Errorf("older agent: %v, in turn at the plane: %v, order: %s, %v", older, s.InTurn, text, err)
		}
	}
}

func TestNothingIsSubmittedUnlessEverythingIsSigned(t *testing.T) {
	b := newBench(t, 2)
	b.older = []string{b.machines[1].ID}
	b.key.untouched = 2
	if _, err := b.submit(t, "true\n"); err == nil || len(b.parts) > 0 || len(b.Store.IndexRecords().OfBatch("b")) > 0 {
		t.Errorf("%d requests after %v", len(b.parts), err)
	}
}

func TestLargeBatchIsSentInParts(t *testing.T) {
	for name, x := range map[string]struct{ machines, script int }{
		"many orders":  {wire.MaxOrdersPerRequest + 1, 1},
		"large orders": {12, wire.MaxOrderInput},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, x.machines)
			if _, err := b.submit(t, strings.Repeat("#", x.script)); err != nil {
				t.Fatal(err)
			}
			if len(b.parts) != 2 || len(b.parts[0].Orders)+len(b.parts[1].Orders) != x.machines ||
				b.parts[0].Size != x.machines || b.largest > wire.MaxBatchRequestBytes {
				t.Errorf("%d parts of at most %d bytes", len(b.parts), b.largest)
			}
			if records := b.Store.IndexRecords().OfBatch("b"); len(records) != 1 || len(records[0].OrderedMachineIDs) != x.machines {
				t.Errorf("%d local records", len(records))
			}
		})
	}
}

func TestSubmissionThatIsCutOffSaysHowToCompleteIt(t *testing.T) {
	b := newBench(t, 20)
	b.downFrom = 2
	plan, err := b.submit(t, strings.Repeat("#", wire.MaxOrderInput))
	if err != nil {
		t.Fatal(err)
	}

	accepted := len(b.parts[0].Orders)
	for i, po := range plan.Pending {
		if (po.Err == nil) != (i < accepted) || po.Err != nil && !strings.Contains(fault.Of(po.Err).Hint, "--id b") {
			t.Errorf("machine %d: %v", i, po.Err)
		}
	}

	// The plane may have the second part, but not the third.
	if record := b.Store.IndexRecords().OfBatch("b")[0]; len(record.OrderedMachineIDs) != 2*accepted || len(record.MissedMachines) != 20-2*accepted {
		t.Errorf("the record has %d machines and misses %d", len(record.OrderedMachineIDs), len(record.MissedMachines))
	}
}

func TestLostResponseSuggestsRepeatOnlyIfThatIsSafe(t *testing.T) {
	release := &wire.BatchAbout{Release: &wire.ReleaseMark{Name: "app"}}
	for _, c := range []struct {
		name    string
		request Request
		want    string
	}{
		{"a release", Request{About: release}, "repeat the command"},
		{"its rollback", Request{BatchID: "b", About: release, InspectBeforeRepeat: true}, "fleet order show b"},
		{"an agent's rollback", Request{BatchID: "b", InspectBeforeRepeat: true}, "fleet order show b"},
	} {
		hint := fault.Of((&Plan{request: c.request}).withLostResponseHint(context.Canceled)).Hint
		if !strings.Contains(hint, c.want) || strings.Contains(hint, "repeat") == c.request.InspectBeforeRepeat {
			t.Errorf("%s: got the hint %q, want %q", c.name, hint, c.want)
		}
	}
}

func TestWrappedScriptRunsWholeAndIsRemoved(t *testing.T) {
	for name, x := range map[string]struct {
		script, want string
		exit         int
	}{
		"no interpreter":      {"cat\necho \"$1\"\nexit 9\n", "it's\n", 9},
		"interpreter's flags": {"#! /bin/sh  -e \necho \"$#\"\nfalse\necho more\n", "1\n", 1},
	} {
		t.Run(name, func(t *testing.T) {
			var argv []string
			for _, word := range StdinScriptCommand([]byte(x.script), []wire.Exact{"up.sh", "it's"}) {
				argv = append(argv, string(word))
			}

			temp := t.TempDir()
			cmd := exec.Command(argv[0], argv[1:]...)
			cmd.Env = append(os.Environ(), "TMPDIR="+temp)
			cmd.Stdin = strings.NewReader(x.script)
			out, err := cmd.Output()

			left, _ := os.ReadDir(temp)
			if string(out) != x.want || cmd.ProcessState.ExitCode() != x.exit || len(left) > 0 {
				t.Errorf("printed %q, left %v: %v", out, left, err)
			}
		})
	}
}

func TestLongIDsStayValidAndDifferent(t *testing.T) {
	long := strings.Repeat("x", 63)
	seen := map[string]bool{}
	for _, batch := range []string{"nightly", long + "a", long + "b"} {
		for _, first := range []string{batch, orderspec.FirstRoundOrderID(batch, "dana"), orderspec.FirstRoundOrderID(batch, "mo")} {
			for _, round := range []int{0, 1, 1000} {
				id := orderspec.OrderIDForRound(first, round)
				if !wire.IsOrderID(id) || seen[id] {
					t.Errorf("%q is invalid or taken", id)
				}
				seen[id] = true
			}
		}
	}
}

func TestRetryNeedsSameValues(t *testing.T) {
	env := map[string]wire.Exact{"WORD": "hushed"}
	input := []byte("hushed")
	record := &Submission{BatchID: "b"}
	SecretInputs{env, input}.storeDigestsIn(record)

	for want, values := range map[string]SecretInputs{
		"":                         {env, input},
		"must set WORD; -i must":   {},
		"did not set MORE":         {map[string]wire.Exact{"WORD": "hushed", "MORE": ""}, input},
		"of the variables differ":  {map[string]wire.Exact{"WORD": "other"}, input},
		": standard input differs": {env, []byte("hushed\x00")},
	} {
		if err := values.CheckMatches(record); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}

	if printed := fmt.Sprintf("%s %+v", SecretInputs{env, input}, Job{SecretInputs: SecretInputs{env, input}}); strings.Contains(printed, "hushed") {
		t.Errorf("the values are printed: %s", printed)
	}
}

func TestWorkOfAnotherKeyReadsNoLocalFile(t *testing.T) { // R52, R53
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.WriteFile("key", []byte("private"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{"key", "./key", ".", dir, dir + "/key"} {
		job := new(Job)
		if err := json.Unmarshal(fmt.Appendf(nil, `{"Work":{"files":[%q]},"Files":{"paths":[%[1]q]}}`, path), job); err != nil {
			t.Fatal(err)
		}
		// The plan has neither a plane nor a depot, so it cannot get as far as an upload.
		if _, err := new(Plan).uploadOrReuseFiles(t.Context(), nil, job, nil); fault.CodeOf(err) != "files_gone" {
			t.Errorf(`%s: uploadOrReuseFiles(nil, job, nil): got %v, want code "files_gone"`, path, err)
		}
	}
}

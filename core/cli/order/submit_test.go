package order_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

func init() { programs.IgnoreInstalled() }

// orderWorld is a plane with the machines laptop and server, and a person who can submit orders. The
// plane stores the orders and says that their commands ended with exit code 7.
type orderWorld struct {
	t        *testing.T
	plane    *localstate.Plane
	key      *orderformat.DecryptionKey // both machines have the same key for orders
	signers  artifact.Signers
	mu       sync.Mutex
	got      []wire.OrderSubmission
	laptop   wire.Machine
	server   wire.Machine
	env      map[string]string
	keyFile  string
	audience string
	batches  http.Handler // the routes for batches; without them, the plane only stores orders, and its agents predate batches
	noRead   bool         // the token has only the scope "order"
}

func newOrderWorld(t *testing.T) *orderWorld {
	t.Helper()
	key, err := orderformat.NewDecryptionKey()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	w := &orderWorld{t: t, key: key, env: map[string]string{"HOME": dir, "XDG_RUNTIME_DIR": port.SocketDir(t)},
		keyFile: dir + "/key", audience: strings.Repeat("a1", 32),
		laptop: wire.Machine{ID: "m_" + strings.Repeat("a", 26), Name: "laptop"}, server: wire.Machine{ID: "m_" + strings.Repeat("b", 26), Name: "server"}}
	answer := func(out http.ResponseWriter, v any) {
		out.Header().Set("Content-Type", "application/json")
		out.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(out).Encode(v)
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET "+wire.PathMachines, func(out http.ResponseWriter, r *http.Request) {
		if w.noRead {
			out.Header().Set("Content-Type", "application/json")
			out.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
			out.WriteHeader(http.StatusForbidden)
			json.NewEncoder(out).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeForbidden}})
			return
		}
		answer(out, wire.Machines{Schema: wire.SchemaMachines, Machines: slices.DeleteFunc([]wire.Machine{w.laptop, w.server}, func(m wire.Machine) bool {
			return !strings.HasPrefix(m.Name, r.FormValue("match"))
		})})
	})

	mux.HandleFunc("GET "+wire.PathMachines+"/"+w.laptop.ID, func(out http.ResponseWriter, r *http.Request) {
		answer(out, wire.Machine{Schema: wire.SchemaMachine, ID: w.laptop.ID, Name: "laptop", Agent: wire.MachineAgent{Version: "1.0.0"}})
	})

	store := func(s wire.OrderSubmission) wire.OrderResult {
		w.mu.Lock()
		defer w.mu.Unlock()

		if slices.ContainsFunc(w.got, func(have wire.OrderSubmission) bool {
			return have.MachineID == s.MachineID && have.ID == s.ID && have.ContentDigest != s.ContentDigest
		}) {
			return wire.OrderResult{Error: &wire.ErrorDetail{Code: wire.CodeConflict}}
		}

		w.got = append(w.got, s)
		return wire.OrderResult{Order: &wire.OrderRecord{ID: s.ID, Machine: s.MachineID, Submitter: "dana", State: wire.OrderWaiting}}
	}

	mux.HandleFunc("GET "+wire.PathOrders+"/{machine}/{id}", func(out http.ResponseWriter, r *http.Request) {
		exit := 7
		answer(out, wire.OrderRecord{ID: r.PathValue("id"), Machine: r.PathValue("machine"), State: wire.OrderDone, Exit: &exit})
	})

	mux.HandleFunc("GET "+wire.PathOrders, func(out http.ResponseWriter, r *http.Request) {
		if r.FormValue("batch") != "" {
			refuse(out, http.StatusBadRequest, wire.CodeBadRequest)
			return
		}
		answer(out, wire.Orders{Schema: wire.SchemaOrders})
	})

	mux.HandleFunc("/", func(out http.ResponseWriter, r *http.Request) {
		switch {
		case w.batches != nil:
			w.batches.ServeHTTP(out, r)
		case r.URL.Path == wire.PathOrderSupport:
			answer(out, wire.OrderSupport{OlderAgentMachines: []string{w.laptop.ID, w.server.ID}})
		case r.URL.Path == wire.PathBatches && r.Method == http.MethodPost:
			var s wire.BatchSubmission
			var submitted wire.BatchSubmitted
			if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
				t.Error(err)
			}
			for _, o := range s.Orders {
				submitted.Results = append(submitted.Results, store(o))
			}
			answer(out, submitted)
		default:
			refuse(out, http.StatusNotFound, wire.CodeNotFound)
		}
	})

	srv := httptest.NewTLSServer(mux)
	t.Cleanup(srv.Close)

	private, public := clitest.KeyPair(t)
	if err := os.WriteFile(w.keyFile, private, 0o600); err != nil {
		t.Fatal(err)
	}

	if w.signers, err = artifact.ParseSigners(public); err != nil {
		t.Fatal(err)
	}

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	w.plane, err = localstate.DirsOf(w.getenv).SaveLogin(t.Context(), srv.URL, string(roots), ssh.FingerprintSHA256(w.signers[0]),
		wire.LoginAnswer{SessionToken: "fs_x", Person: "dana", ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}})
	if err == nil {
		err = w.plane.Login().SetKeyFile(w.keyFile)
	}
	if err != nil {
		t.Fatal(err)
	}

	return w
}

func refuse(out http.ResponseWriter, status int, code string) {
	out.Header().Set("Content-Type", "application/json")
	out.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
	out.WriteHeader(status)
	json.NewEncoder(out).Encode(wire.Error{Error: wire.ErrorDetail{Code: code}})
}

// recorded returns the command that this computer has kept for an order.
func (w *orderWorld) recorded(o *wire.Order) []wire.Exact {
	return batch.NewStore(w.plane).IndexRecords().Command(wire.OrderRecord{Machine: o.Machine, ID: o.ID, Submitter: "dana"})
}

func (w *orderWorld) getenv(k string) string { return w.env[k] }

func (w *orderWorld) run(in string, args ...string) (out, errOut string, exit int) {
	var o, e bytes.Buffer
	exit = cli.Main(append([]string{"fleet"}, args...), command.IO{
		Stdin:  strings.NewReader(in),
		Stdout: &o,
		Stderr: &e,
		Getenv: w.getenv,
	}, installenv.Build{Version: "1"})
	return o.String(), e.String(), exit
}

func (w *orderWorld) know(machine string, value, version string) {
	w.t.Helper()
	id := wire.Identity{AgentVersion: version}
	id.OrderAudience, id.OrderRecipientKey, _ = strings.Cut(value, ".")
	if _, err := w.plane.MachineKeys().SaveReportedKeys(machine, id); err != nil {
		w.t.Fatal(err)
	}
}

func (w *orderWorld) address() string {
	return orderformat.AudienceKey{Audience: w.audience, EncryptionKey: w.key.Recipient()}.String()
}

// open decrypts and checks a submitted order, as the machine does.
func (w *orderWorld) open(s wire.OrderSubmission) *wire.Order {
	w.t.Helper()
	text, signature, err := w.key.DecryptSignedText(s.SealedOrder)
	if err != nil {
		w.t.Fatal(err)
	}

	message, namespace := text, wire.NamespaceOrder
	if orderformat.IsLeaf(text) {
		namespace = wire.NamespaceBatch
		if text, message, err = orderformat.ParseLeaf(text); err != nil {
			w.t.Fatal(err)
		}
	}

	if _, err := w.signers.VerifyInNamespace(namespace, message, signature); err != nil {
		w.t.Error(err)
	}

	o, err := wire.ParseOrder(text)
	if err != nil {
		w.t.Fatal(err)
	}

	return o
}

func TestMachineReadsSubmittedOrder(t *testing.T) {
	w := newOrderWorld(t)
	if out, errOut, exit := w.run("", "host", "audience", "laptop", w.address()+"\n"); exit != 0 {
		t.Fatalf("host audience laptop: got exit %v, stdout %q, stderr %q; want exit 0", exit, out, errOut)
	}

	out, errOut, exit := w.run("echo hi\n", "order", "submit", "laptop", "--id", "nightly-1", "--replaces", "nightly", "-w", "site", "--env", "K=a=b", "-i",
		"--timeout", "90s", "--expires", "1d", "--", "sh", "-s", "\xff")
	if out != "nightly-1\n" || errOut != "" || exit != 0 || len(w.got) != 1 {
		t.Fatalf("order submit laptop --id: got exit %v, stdout %q, stderr %q; want exit 0, the order's ID and one submitted order", exit, out, errOut)
	}

	o := w.open(w.got[0])
	if o.ID != "nightly-1" || o.Machine != w.laptop.ID || o.Audience != w.audience || o.Replaces != "nightly" || o.Workspace != "site" || o.Env["K"] != "a=b" ||
		string(o.Input) != "echo hi\n" || o.TimeoutS != 90 || o.ExpiresAt.Sub(o.SignedAt.Time) != 24*time.Hour ||
		!slices.Equal(o.Argv, []wire.Exact{"sh", "-s", "\xff"}) {
		t.Errorf("%+v", o)
	}

	if got := w.recorded(o); !slices.Equal(got, o.Argv) {
		t.Errorf("this computer recorded the command %q", got)
	}
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--id", "nightly-1", "--", "other"); exit != fault.Refused {
		t.Errorf("another order with the same ID: exit %d: %s", exit, errOut)
	}
	if got := w.recorded(o); !slices.Equal(got, o.Argv) {
		t.Errorf("after a refused order with the same ID, this computer knows the command %q", got)
	}
}

// OpenSSH verifies the signature as the comment of core/protocol/orderformat describes.
func TestOpenSSHVerifiesOrder(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("ssh-keygen is not installed")
	}

	w := newOrderWorld(t)
	w.know(w.laptop.ID, w.address(), "2")
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--", "true"); exit != 0 {
		t.Fatalf("order submit laptop: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	text, signature, err := w.key.DecryptSignedText(w.got[0].SealedOrder)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	for name, content := range map[string]string{"order.sig": string(signature), "allowed_signers": "dana " + string(w.signers.Format())} {
		if err := os.WriteFile(dir+"/"+name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.Command("ssh-keygen", "-Y", "verify", "-f", "allowed_signers", "-I", "dana", "-n", "fleet-order@v1", "-s", "order.sig")
	cmd.Dir, cmd.Stdin = dir, bytes.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("ssh-keygen failed: %v, output %s", err, out)
	}
}

func TestSelectorSubmitsOrderForEachMachine(t *testing.T) {
	w := newOrderWorld(t)
	w.know(w.laptop.ID, w.address(), "2")
	w.know(w.server.ID, w.address(), "2")
	out, errOut, exit := w.run("", "order", "submit", "--all", "--wait", "--", "false")
	if exit != fault.Partial || len(w.got) != 2 || w.got[0].ID != w.got[1].ID || !strings.Contains(errOut, ": exit status 7\nfailed: laptop,server (2)\n") {
		t.Errorf("exit %d, %d orders: %s%s", exit, len(w.got), out, errOut)
	}
	w.open(w.got[0])
	w.open(w.got[1])
}

func TestWaitReturnsExitCodeOfCommand(t *testing.T) {
	w := newOrderWorld(t)
	w.know(w.laptop.ID, w.address(), "2")
	if out, errOut, exit := w.run("", "order", "submit", "laptop", "--id", "x", "--wait", "--", "false"); exit != 7 || out != "x\n" ||
		!strings.HasPrefix(errOut, w.laptop.ID+"/x: the result is unverified") || strings.Count(errOut, "\n") != 1 {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}
	if _, errOut, exit := w.run("", "order", "submit", "server", "--wait", "--", "false"); exit != fault.ExecFailure || errOut == "" {
		t.Errorf("exit %d: %s", exit, errOut)
	}
}

func TestOldAgentWithoutLinkIsNamed(t *testing.T) {
	w := newOrderWorld(t)
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--", "true"); exit != fault.Refused ||
		!strings.Contains(errOut, "laptop (version 1.0.0) is too old to support orders") {
		t.Errorf("exit %d: %s", exit, errOut)
	}
}

func TestOrderIsNotSubmitted(t *testing.T) {
	w := newOrderWorld(t)
	w.know(w.laptop.ID, "", "1.0.0")
	if err := w.plane.MachineKeys().SaveAudienceKey("m_"+strings.Repeat("c", 26), localstate.AudienceKeyRecord{MachineName: "backup", Value: w.address()}); err != nil {
		t.Fatal(err)
	}

	submit := func(args ...string) []string { return append([]string{"order", "submit"}, args...) }
	for _, x := range []struct {
		args  []string
		in    string
		exit  int
		words string
	}{
		{submit("laptop", "--", "true"), "", fault.Refused, "the agent of laptop is too old for orders: it has version 1.0.0\nhint: fleet update laptop\n"},
		{submit("server", "--", "true"), "", fault.Refused, "fleet host audience server ADDRESS"},
		{submit("server"), "", fault.Usage, "the command to run is missing"},
		{submit("server", "-i", "--", "cat"), strings.Repeat("x", wire.MaxOrderInput+1), fault.Usage, "exceeds the limit of 256 KiB"},
		{submit("server", "--id", "-x", "--", "true"), "", fault.Usage, "begin with a letter or digit"},
		{submit("server", "--expires", "31d", "--", "true"), "", fault.Usage, "at most 30d"},
		{submit("server", "--expires", "0s", "--", "true"), "", fault.Usage, "must be in the future"},
		{[]string{"host", "audience", "server", "x"}, "", fault.Usage, "agentd id --audience"},
	} {
		if out, errOut, exit := w.run(x.in, x.args...); exit != x.exit || !strings.Contains(errOut, x.words) || out != "" {
			t.Errorf("%q: exit %d: %s%s", x.args, exit, out, errOut)
		}
	}

	if len(w.got) > 0 {
		t.Errorf("%d orders were submitted", len(w.got))
	}
}

// A plane that was taken over must not direct an order to a machine that the person knows by another
// name.
func TestPlaneCannotGiveNameToAnotherMachine(t *testing.T) {
	w := newOrderWorld(t)
	for _, m := range []wire.Machine{w.laptop, w.server} {
		if err := w.plane.MachineKeys().SaveAudienceKey(m.ID, localstate.AudienceKeyRecord{MachineName: m.Name, Value: w.address()}); err != nil {
			t.Fatal(err)
		}
	}
	w.laptop.Name, w.server.Name = "server", "laptop"
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--", "rm", "-r", "scratch"); exit != fault.Refused ||
		!strings.Contains(errOut, `but "server" on this workstation`) || len(w.got) > 0 {
		t.Errorf("exit %d: %s", exit, errOut)
	}

	w.laptop.Name, w.server.Name = "hidden", "laptop2"
	if err := w.plane.MachineKeys().SaveAudienceKey(w.server.ID, localstate.AudienceKeyRecord{MachineName: "laptop2", Value: w.address()}); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--", "true"); exit != fault.NotFound || len(w.got) > 0 {
		t.Errorf("a known name is taken as a prefix: exit %d: %s", exit, errOut)
	}
}

func TestTokenWithOnlyOrderScopeNamesKnownMachines(t *testing.T) {
	w := newOrderWorld(t)
	w.noRead = true
	if err := w.plane.MachineKeys().SaveAudienceKey(w.server.ID, localstate.AudienceKeyRecord{MachineName: "server", Value: w.address()}); err != nil {
		t.Fatal(err)
	}

	if err := w.plane.Links().Save(t.Context(), localstate.Link{MachineID: w.laptop.ID, MachineName: "laptop", Host: "127.0.0.1"}); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := w.run("", "order", "submit", "server", "--", "true"); exit != 0 || len(w.got) != 1 || w.got[0].MachineID != w.server.ID {
		t.Errorf("exit %d: %s", exit, errOut)
	}
	if _, errOut, exit := w.run("", "order", "submit", "other", "--", "true"); exit != fault.Refused ||
		!strings.Contains(errOut, "a token needs --scope read") {
		t.Errorf("exit %d: %s", exit, errOut)
	}

	if out, errOut, exit := w.run("", "order", "wait", "laptop/x"); exit != 7 {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}
}

func TestOrderNeedsKeyOfLogin(t *testing.T) {
	w := newOrderWorld(t)
	w.know(w.laptop.ID, w.address(), "2")
	private, public := clitest.KeyPair(t)
	if err := os.WriteFile(w.keyFile, private, 0o600); err != nil { // this is not the key of the login
		t.Fatal(err)
	}

	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--", "true"); exit == 0 || len(w.got) > 0 {
		t.Errorf("exit %d: %s", exit, errOut)
	}
	if _, errOut, exit := w.run("", "order", "submit", "laptop", "--sign-key", w.keyFile, "--", "true"); exit != 0 || len(w.got) != 1 {
		t.Fatalf("exit %d: %s", exit, errOut)
	}

	w.signers, _ = artifact.ParseSigners(public)
	w.open(w.got[0])
}

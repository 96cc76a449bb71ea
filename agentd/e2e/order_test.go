//go:build integration

package e2e

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// orderPlane hands out the orders of its queue one after the other, regardless of what the machine reports about
// them.
type orderPlane struct {
	*fakeplane.Plane
	queue    []wire.OrderOffer
	reports  []string              // ID, state and code of each report
	releases []wire.MachineRelease // of the last result
	batches  bool                  // see wire.OrderOffer
}

func (p *orderPlane) answerOrders(w http.ResponseWriter, r *http.Request) bool {
	id, isOrder := strings.CutPrefix(r.URL.Path, wire.PathOrders+"/")
	if !isOrder {
		return false
	}

	p.Lock()
	defer p.Unlock()

	var answer any = wire.OrderLease{LeaseS: 300}
	if id == "claim" {
		offer := wire.OrderOffer{NextClaimS: 900}
		if len(p.queue) > 0 {
			offer, p.queue = p.queue[0], p.queue[1:]
		}
		p.OrdersWaiting = len(p.queue) > 0
		offer.SupportsBatches = p.batches
		offer.MoreWaiting, answer = p.OrdersWaiting, offer
	} else if id, ok := strings.CutSuffix(id, "/state"); ok {
		var report wire.OrderReport
		json.NewDecoder(r.Body).Decode(&report)
		said := strings.TrimSpace(id + " " + report.State + " " + report.Code)
		if report.ExitCode != nil {
			said += fmt.Sprint(" ", *report.ExitCode)
			p.releases = report.Releases
		}
		p.reports = append(p.reports, said)
	}

	b, _ := json.Marshal(answer)
	w.Write(b)
	return true
}

func (p *orderPlane) send(offers ...wire.OrderOffer) {
	p.Lock()
	defer p.Unlock()
	p.queue, p.OrdersWaiting = append(p.queue, offers...), true
}

func (p *orderPlane) hasReceived(report string) bool {
	p.Lock()
	defer p.Unlock()
	return slices.Contains(p.reports, report)
}

// withOrders returns a running machine, the plane that gives it orders, and a key whose signatures the
// machine accepts.
func withOrders(t *testing.T) (*machine, *orderPlane, ssh.Signer) {
	m, plane, _ := installed(t)
	p := &orderPlane{Plane: plane}
	plane.Answer = p.answerOrders
	key := newSigner(t)
	m.must(string(ssh.MarshalAuthorizedKey(key.PublicKey())), "signers", "add", "--orders-only")
	m.start()
	return m, p, key
}

func newSigner(t *testing.T) ssh.Signer {
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func (m *machine) orderAudienceKey() orderformat.AudienceKey {
	m.t.Helper()
	a, err := orderformat.ParseAudienceKey(strings.TrimSpace(m.must("", "id", "--audience")))
	if err != nil {
		m.t.Fatal(err)
	}
	return a
}

// signed returns a signed and encrypted order, as a plane hands it out. If `change` is not nil, it
// changes the order before the order is signed.
func (m *machine) signed(p *orderPlane, a orderformat.AudienceKey, key ssh.Signer, id, script string, change func(*wire.Order)) wire.OrderOffer {
	m.t.Helper()
	now := time.Now()
	o := &wire.Order{Schema: wire.SchemaOrderText, ID: id, Machine: p.Machine, Audience: a.Audience, Recipient: a.EncryptionKey,
		Argv: []wire.Exact{"sh", "-c", wire.Exact(script)}, SignedAt: wire.HashedTime{Time: now}, ExpiresAt: wire.HashedTime{Time: now.Add(time.Hour)}}
	if change != nil {
		change(o)
	}

	text, err := o.TextToSign()
	if err != nil {
		m.t.Fatal(err)
	}

	signature, err := artifact.Sign(text, key, wire.NamespaceOrder)
	if err != nil {
		m.t.Fatal(err)
	}

	return m.sealed(a, o, text, signature)
}

func (m *machine) sealed(a orderformat.AudienceKey, o *wire.Order, text, signature []byte) wire.OrderOffer {
	m.t.Helper()
	to := *o
	to.Audience, to.Recipient = a.Audience, a.EncryptionKey // otherwise, SealOrder refuses an order that names another encryption key
	s, err := a.SealOrder(&to, text, signature)
	if err != nil {
		m.t.Fatal(err)
	}
	return wire.OrderOffer{OrderID: o.ID, ClaimNumber: 1, SealedOrder: s.SealedOrder}
}

func TestOrderRunsAsSession(t *testing.T) { // R36, R38
	t.Parallel()
	m, p, key := withOrders(t)
	a := m.orderAudienceKey()
	if id, err := m.client().Identity(ctx(t)); err != nil || id.OrderAudience != a.Audience || id.OrderRecipientKey != a.EncryptionKey {
		t.Errorf("the socket names another address: %+v, %v", id, err)
	}

	p.send(
		m.signed(p, a, key, "input", `cat; echo "$GREETING"; pwd; exit 3`, func(o *wire.Order) {
			o.Input, o.Env, o.Dir = []byte("from the order\n"), map[string]wire.Exact{"GREETING": "hello"}, "/usr"
		}),
		m.signed(p, a, key, "slow", "trap '' TERM; (trap '' TERM; sleep 1000) & sleep 1000", func(o *wire.Order) { o.TimeoutS = 5 }),
		m.signed(p, a, key, "nowhere", "true", func(o *wire.Order) { o.Workspace = "missing" }),
	)

	m.waitFor("the ends of the orders", func() bool {
		return p.hasReceived("input done 3") && p.hasReceived("slow done timed_out 137") && p.hasReceived("nowhere refused workspace_missing")
	})
	p.send(m.signed(p, a, key, "lost", "sleep 1000", nil))
	m.waitFor("the start of the last order", func() bool { return p.hasReceived("lost running") })
	m.awaitSessionOf(t, "lost")
	m.killSessionHosts()
	m.waitFor("the loss of its session", func() bool { return p.hasReceived("lost interrupted") })

	all, err := m.client().Sessions(ctx(t))
	if err != nil {
		t.Fatal(err)
	}

	for _, s := range all.Sessions {
		if s.OrderID != "input" {
			continue
		}
		if len(s.Argv) != 3 {
			t.Errorf("the session has the command %q", s.Argv)
		}

		var out bytes.Buffer
		if _, _, err := m.client().Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdout: &out}); err != nil {
			t.Fatal(err)
		}

		if want := "from the order\nhello\n/usr\n"; out.String() != want {
			t.Errorf("the output is %q, want %q", out.String(), want)
		}

		return
	}

	t.Errorf("no session names the order: %+v", all)
}

// The plane forges, alters, repeats and redirects orders, before and after agentd is killed and after the
// journal is lost.
func TestHostilePlaneStartsOnlyWhatWasSigned(t *testing.T) { // R37, R38
	t.Parallel()
	m, p, key := withOrders(t)
	a := m.orderAudienceKey()
	ran := m.root + "/ran"
	script := func(word string) string { return "echo " + word + " >>" + ran }
	good := m.signed(p, a, key, "good", script("good"), nil)
	forged := func(id string, change func(*wire.Order)) wire.OrderOffer {
		return m.signed(p, a, key, id, script(id), change)
	}
	altered := good
	altered.OrderID, altered.SealedOrder = "altered", slices.Clone(good.SealedOrder)
	altered.SealedOrder[len(altered.SealedOrder)-20] ^= 1

	renamed := good
	renamed.OrderID = "renamed"
	o := &wire.Order{ID: "unsigned", Machine: p.Machine}
	signature, _ := artifact.Sign([]byte("another text"), key, wire.NamespaceOrder)

	hostile := map[string]wire.OrderOffer{
		wire.OrderSignerUnknown:    m.signed(p, a, newSigner(t), "stranger", script("stranger"), nil),
		wire.OrderSignatureInvalid: m.sealed(a, o, []byte(`{"schema":"fleet.order-text/v1"}`), signature),
		wire.OrderNotForMachine:    forged("other", func(o *wire.Order) { o.Machine = wire.NewMachineID() }),
		wire.OrderJournalLost:      forged("old", func(o *wire.Order) { o.Recipient = "age1old" }),
		wire.OrderExpiredCode: forged("late", func(o *wire.Order) {
			o.SignedAt.Time, o.ExpiresAt.Time = time.Now().Add(-30*24*time.Hour), time.Now().Add(-time.Minute)
		}),
		wire.OrderSignedAhead: forged("ahead", func(o *wire.Order) {
			o.SignedAt.Time, o.ExpiresAt.Time = time.Now().Add(48*time.Hour), time.Now().Add(72*time.Hour)
		}),
	}

	for _, offer := range hostile {
		p.send(offer)
	}

	p.send(altered, renamed, good, good)
	m.waitFor("the answers of the machine", func() bool {
		for code, offer := range hostile {
			if !p.hasReceived(offer.OrderID + " refused " + code) {
				return false
			}
		}
		return p.hasReceived("altered refused order_unreadable") && p.hasReceived("renamed refused order_unreadable") && p.hasReceived("good done 0")
	})

	m.kill()
	p.forget()
	m.start()
	p.send(good)
	m.waitFor("the same result as before", func() bool { return p.hasReceived("good done 0") })

	m.kill()
	if err := os.Remove(m.data + "/orders"); err != nil {
		t.Fatal(err)
	}
	p.forget()
	m.start()
	p.send(good)
	m.waitFor("the refusal without a journal", func() bool { return p.hasReceived("good refused order_unreadable") })
	if b, err := os.ReadFile(ran); err != nil || string(b) != "good\n" {
		t.Errorf("these orders ran: %q, %v", b, err)
	}
}

func TestMachineThatWasToldRefusesCancelledOrder(t *testing.T) { // R48
	t.Parallel()
	m, p, key := withOrders(t)
	cancelled := m.signed(p, m.orderAudienceKey(), key, "late", "true", nil)
	if err := m.client().PreventOrderStart(ctx(t), "late"); err != nil {
		t.Fatal(err)
	}
	p.send(cancelled)
	m.waitFor("the refusal", func() bool { return p.hasReceived("late refused stopped") })
}

func (p *orderPlane) forget() {
	p.Lock()
	defer p.Unlock()
	p.reports = nil
}

// awaitSessionOf waits until the command of an order runs. The plane hears of the start before that.
func (m *machine) awaitSessionOf(t *testing.T, order string) {
	m.waitFor("the session of "+order, func() bool {
		session, err := m.client().PickUpOrders(ctx(t), order)
		return err == nil && session != ""
	})
}

// An order that must run alone does not start while a session runs, and no session starts while the order runs.
func TestNothingRunsBesideOrderThatMustRunAlone(t *testing.T) { // R38
	t.Parallel()
	m, p, key := withOrders(t)
	a := m.orderAudienceKey()
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}
	stop := m.root + "/stop"
	alone := m.signed(p, a, key, "upgrade", "until [ -e "+stop+" ]; do sleep 0.05; done; exit 4", func(o *wire.Order) { o.Alone = true })
	p.send(alone)
	m.waitFor("the order to be given back", func() bool { return p.hasReceived("upgrade waiting order_alone") })
	if _, err := m.client().Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}
	m.waitForStatus("the end of the session", func(s wire.AgentStatus) bool { return s.ActiveSessions == 0 })
	p.send(alone)
	m.waitFor("the start of the order", func() bool { return p.hasReceived("upgrade running") })
	m.awaitSessionOf(t, "upgrade")

	// The order continues after agentd was killed, and must still run alone.
	m.kill()
	m.start()
	if _, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"true"}}); err == nil ||
		!strings.Contains(err.Error(), "order upgrade needs exclusive use") {
		t.Errorf("a session beside the order: %v", err)
	}
	if err := os.WriteFile(stop, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m.waitFor("the end of the order", func() bool { return p.hasReceived("upgrade done 4") })
	if _, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"true"}}); err != nil {
		t.Error(err)
	}
}

//go:build integration

package replicas

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestChangesHoldOnAllReplicasAtOnce(t *testing.T) { // R23, R25
	t.Parallel()
	w := newWorld(t, pgtest.NewDatabase(t))
	everywhere := func(status int, r func() request) {
		t.Helper()
		for _, at := range []*replica{w.c, w.b, w.a} {
			w.expect(status, at.url, r())
		}
	}
	m := w.admit("box")
	everywhere(200, m.checkIn)

	w.expect(200, w.a.url, w.owner.asks("POST "+wire.PathMachines+"/"+m.id+"/requests", wire.AskRequest{Kind: wire.RequestLogs}))
	for _, r := range []*replica{w.c, w.b} {
		if get[wire.CheckAnswer](w, r.url, m.checkIn()).Requests.LogsRequestedAt == nil {
			t.Errorf("%s does not ask for the log", r.name)
		}
	}

	next := secret.New("fm_")
	w.expect(200, w.b.url, m.asks("POST "+wire.PathRotate, wire.RotateRequest{NewGeneration: 2, NewSecretDigest: next.Digest().Hex()}))
	everywhere(200, m.checkIn)
	old := *m
	m.secret = next.Reveal()
	w.expect(200, w.a.url, m.checkIn())
	everywhere(409, old.checkIn)
	everywhere(200, m.checkIn)

	w.expect(200, w.a.url, w.owner.asks("DELETE "+wire.PathMachines+"/"+m.id, nil))
	everywhere(410, m.checkIn)

	mo := w.newPerson("mo", "")
	whoami := func() request { return mo.asks("GET "+wire.PathWhoami, nil) }
	everywhere(200, whoami)
	login, _ := w.spend(w.a.url, func() request { return mo.login(w.b.url, "") })
	everywhere(401, func() request { return login }) // its nonce is used up

	lock, _ := w.spend(w.a.url, func() request {
		path, nonce := wire.PathPersons+"/mo/lock", w.nonce(w.c.url)
		signature, _ := pem.Decode(must(artifact.Sign(wire.ChangeTextToSign(nonce, w.url, wire.NewAccessChange("POST", path, nil)), w.owner.key, wire.NamespaceChange)))
		lock := w.owner.asks("POST "+path, nil)
		lock.header = map[string]string{wire.HeaderSignature: wire.ChangeSignature{Nonce: nonce, Signature: signature.Bytes}.String()}
		return lock
	})
	everywhere(401, whoami)
	everywhere(403, func() request { return lock })
}

func TestReplicasShareSecretsThatDatabaseDoesNotReveal(t *testing.T) {
	t.Parallel()
	w := newWorld(t, pgtest.NewDatabase(t))
	resuming := &http.Client{Timeout: eventTimeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, ServerName: "plane", ClientSessionCache: tls.NewLRUClientSessionCache(1)}}}
	for i, r := range w.all {
		resp := must(resuming.Get(r.url + wire.PathVersion))
		if resp.Body.Close(); resp.TLS.DidResume != (i > 0) {
			t.Errorf("%s resumed the TLS session: %v", r.name, resp.TLS.DidResume)
		}
	}

	key := read(w.a.dir + "/intermediate.key")
	w.agree("intermediate.key", key)
	dump := string(must(exec.Command(filepath.Join(must(pgtest.Bin()), "pg_dump"), w.db.DSN()).Output()))
	for i, s := range []string{strings.Split(key, "\n")[1], base64.StdEncoding.EncodeToString([]byte(key)), strings.Fields(read(w.a.dir + "/gate"))[1],
		strings.TrimSpace(read(w.a.dir + "/replica.key")), w.owner.session} {
		if strings.Contains(dump, s) || strings.Contains(dump, hex.EncodeToString([]byte(s))) {
			t.Errorf("the database contains secret %d", i)
		}
	}
}

func TestWrongSetupIsExplained(t *testing.T) {
	t.Parallel()
	w := newWorld(t, pgtest.NewDatabase(t))
	c := w.c
	w.fails("another planed", c.args()...)
	c.end(syscall.SIGTERM)
	w.a.shows("c: stopped")

	key := read(c.dir + "/replica.key")
	w.ok(os.Remove(c.dir + "/replica.key"))
	w.fails("copy replica.key", c.args()...)
	w.write(c.dir+"/replica.key", "\n")
	w.fails("does not contain a key", c.args()...)
	w.write(c.dir+"/replica.key", key)

	dsn := read(c.dir + ".dsn")
	w.write(c.dir+".dsn", strings.Replace(dsn, "@", "x@", 1))
	w.fails("password", c.args()...)
	w.write(c.dir+".dsn", pgtest.NewDatabase(t).DSN())
	w.fails("does not contain a plane", c.args()...)
	w.must("planed", "init", "--data", w.dir+"/other", "--url", w.url, "--owner", "ola")
	w.migrate(w.dir+"/other", c.dir+".dsn")
	w.fails("another plane", c.args()...)
	w.write(c.dir+".dsn", dsn)

	c.flags = []string{"--require-touch"}
	c.start()
	w.a.shows("--require-touch is not set on a, but set on c")
	c.end(syscall.SIGTERM)
	c.name = "b"
	c.start()
	w.a.shows("the same --replica-name")
}

func TestPlaneWorksWhileOneReplicaFails(t *testing.T) { // R19, R38
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), longIntervalFlag)
	tr := w.startTraffic()

	// inTransaction sends a signal to a replica while that replica is writing to the audit log and therefore holds
	// the log's lock.
	inTransaction := func(r *replica, sig syscall.Signal) {
		var sent atomic.Bool
		r.network.CutIf(func(toServer bool, data []byte) bool {
			if toServer && bytes.Contains(data, []byte("order.claim")) && !sent.Swap(true) {
				r.process.Signal(sig)
			}
			return false
		})
		w.await(r.name+" to hand out an order", sent.Load)
		tr.flows()
	}

	inTransaction(w.a, syscall.SIGKILL)
	<-w.a.ended
	w.a.start()
	inTransaction(w.b, syscall.SIGSTOP)
	w.b.process.Signal(syscall.SIGCONT)

	for _, fault := range []func(){w.c.network.Cut, w.c.network.Hang} {
		fault()
		w.c.answers(503)
		w.c.shows("c (this one): waiting", "waits for the database")
		tr.flows()
		w.c.network.Heal()
		w.c.answers(200)
	}

	tr.finish()
}

func TestRollingUpgradeToLaterSchema(t *testing.T) {
	tier.BeforeRelease(t)
	slow(t)
	w := newWorld(t, pgtest.NewDatabase(t), longIntervalFlag)
	migrations := must(filepath.Abs("../../../planed/store/postgres/migrations"))
	added := fmt.Sprintf("%s/%04d_later.sql", migrations, len(must(filepath.Glob(migrations+"/*.sql")))+1)
	w.write(w.dir+"/later.sql", "ALTER TABLE machine ADD COLUMN later bigint;\n")
	w.write(w.dir+"/overlay", string(must(json.Marshal(map[string]any{"Replace": map[string]string{added: w.dir + "/later.sql"}}))))
	w.ok(programs.BuildUnshared(w.dir, []string{"-trimpath", "-overlay", w.dir + "/overlay", "-ldflags", "-s -X main.version=later"}, "planed"))

	tr := w.startTraffic()
	replace := func(r *replica, program string) {
		r.replace(program)
		tr.flows()
	}
	replace(w.a, w.dir+"/planed")
	w.sql("SELECT later FROM machine")
	w.b.shows("a: serving, version later", "c: serving, version dev")
	if all := w.b.status().Replicas; len(all) != 3 || !all[0].Self || all[1].Version != "later" {
		t.Errorf("the JSON status has %+v", all)
	}
	replace(w.b, w.b.program) // the previous version still starts
	replace(w.b, w.a.program)
	replace(w.c, w.a.program)
	tr.finish()
}

func TestEachEventIsNotifiedOnce(t *testing.T) {
	slow(t)
	program := t.TempDir() + "/notify"
	if err := programs.WriteExecutable(program, []byte("#!/bin/sh\ncat >>\"$0.log\"\n")); err != nil {
		t.Fatal(err)
	}

	w := newWorld(t, pgtest.NewDatabase(t), "--notify", program, "--check-interval=10m")
	m := w.admit("box")
	jobs := 0
	count := func(job int) int { return strings.Count(read(program+".log"), fmt.Sprintf("order job%d failed", job)) }
	fail := func() {
		jobs++
		w.order(m, fmt.Sprint("job", jobs), 1)
		w.await("the notification", func() bool { return count(jobs) > 0 })
	}

	// The test stops replicas only between pairs of events. A replica that stops after sending an event, but before
	// recording that it was sent, causes the event to be sent again. The second event of a pair can therefore arrive
	// twice, but the first must arrive exactly once.
	pair := func() { fail(); fail() }
	pair()
	w.a.process.Signal(syscall.SIGSTOP) // replica a started first, so it sends the notifications
	pair()
	w.a.process.Signal(syscall.SIGCONT)
	w.a.answers(200)
	pair()
	w.b.end(syscall.SIGTERM)
	w.c.end(syscall.SIGTERM)
	pair()
	for job := 1; job < jobs; job += 2 {
		if count(job) != 1 {
			t.Errorf("job%d was reported %d times", job, count(job))
		}
	}

	w.must("planed", "audit", "export", "--data", w.a.dir, w.dir+"/export")
	w.await("the refusal to prune what b has not copied", func() bool {
		_, err := w.run("planed", "audit", "prune", "--data", w.a.dir, "--exported", w.dir+"/export", "--before", fmt.Sprint(w.a.status().AuditHead.Seq))
		return err != nil && strings.Contains(err.Error(), "sink of the replica b")
	})
}

package api

import (
	"bufio"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// headersOnly sends the headers of a request that announces a body, and returns the
// answer.
func headersOnly(t *testing.T, addr, method, path, bearer string, length int64) *http.Response {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })

	must(t, c.SetDeadline(time.Now().Add(20*time.Second)))
	_, err = fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n%s: instance=x; seq=1\r\nContent-Length: %d\r\n\r\n",
		method, path, bearer, wire.HeaderCheckIn, length)
	must(t, err)

	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("%s %s: the plane waits for the body: %v", method, path, err)
	}

	return resp
}

func TestUnauthenticatedCallersAreRefusedBeforeTheirBodyIsRead(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	addr, _ := w.served()
	for _, rt := range Routes {
		if rt.MaxBody == 0 || rt.Caller == Public || rt.Caller == Enrolling {
			continue
		}

		for name, bearer := range map[string]string{
			"an unknown session": secret.New("fs_").Reveal(),
			"an unknown machine": wire.NewMachineID() + "." + w.key.Reveal(),
			"a wrong credential": w.id + "." + secret.New("fm_").Reveal(),
		} {
			resp := headersOnly(t, addr, rt.Method, w.target(rt), bearer, 8<<10)
			if resp.StatusCode != http.StatusUnauthorized || !resp.Close {
				t.Errorf("%s %s with %s: status %d, close %t", rt.Method, rt.Path, name, resp.StatusCode, resp.Close)
			}
		}
	}

	if resp := headersOnly(t, addr, "POST", "/none", "", 8<<10); resp.StatusCode != http.StatusNotFound {
		t.Errorf("unknown path: status %d", resp.StatusCode)
	}
}

// A deleted machine learns that it was deleted, even if its check is large. // R22
func TestLargeCheckInOfDeletedMachineIsAnsweredWithRevoked(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	body := `{"lifecycle":{"state":"running"},"boot":"` + strings.Repeat("x", 2*authFirstBodyBytes) + `"}`
	if rec := w.checkIn(w.id, w.key, "instance=a; seq=1", body); rec.Code != http.StatusOK {
		t.Fatalf("checkIn: got status %d, body %s; want status 200", rec.Code, rec.Body)
	}
	_, err := w.store.EditMachine(t.Context(), w.id, store.MachineChange{By: machine.Requester{AuditActor: "person:owner", HasOwnerRole: true}, At: w.clock.Now(), Delete: true})
	must(t, err)
	if rec := w.checkIn(w.id, w.key, "instance=a; seq=2", body); rec.Code != http.StatusGone {
		t.Errorf("checkIn: got status %d, body %s; want status 410", rec.Code, rec.Body)
	}
}

// slow is a request whose body arrives in pieces. It ends when its read deadline is
// set to the past.
type slow struct {
	*httptest.ResponseRecorder
	pieces chan int
	rest   int // bytes of the last piece that were not read yet
	once   sync.Once
	cut    chan struct{}
}

func newSlow() *slow {
	return &slow{ResponseRecorder: httptest.NewRecorder(), pieces: make(chan int, 1), cut: make(chan struct{})}
}

func (s *slow) SetReadDeadline(at time.Time) error {
	if at.Before(time.Now()) {
		s.once.Do(func() { close(s.cut) })
	}
	return nil
}

// arrive makes n bytes of the body arrive, unless the plane has stopped reading the body.
func (s *slow) arrive(n int) {
	select {
	case s.pieces <- n:
	case <-s.cut:
	}
}

func (s *slow) Read(b []byte) (int, error) {
	if s.rest == 0 {
		var ok bool
		select {
		case s.rest, ok = <-s.pieces:
			if !ok {
				return 0, io.EOF
			}
		case <-s.cut:
			return 0, io.ErrUnexpectedEOF
		}
	}

	n := min(s.rest, len(b))
	s.rest -= n
	copy(b, strings.Repeat(" ", n))
	return n, nil
}

// Unauthenticated callers send all but the last byte of many logins. Somebody on a slow link still
// gets an answer.
func TestSlowestBodiesAreGivenUpWhenTheBudgetIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
		w.api.incomingBodies = bodyTracker{budgetBytes: 64 << 10, now: time.Now}
		var wg sync.WaitGroup
		defer wg.Wait()

		send := func(s *slow) {
			wg.Go(func() {
				r := httptest.NewRequest("POST", wire.PathLogin, s)
				r.ContentLength = loginBody
				w.h.ServeHTTP(s, r)
			})
		}

		honest := newSlow()
		send(honest)
		var unauthenticated []*slow
		for range 40 { // one unauthenticated caller every 250 ms, for 10 seconds
			s := newSlow()
			send(s)
			unauthenticated = append(unauthenticated, s)
			for range 30 {
				s.arrive(500)
				synctest.Wait()
			}

			honest.arrive(400)
			time.Sleep(250 * time.Millisecond)

			w.api.incomingBodies.mu.Lock()
			buffered := w.api.incomingBodies.bufferedBytes
			w.api.incomingBodies.mu.Unlock()

			if buffered > w.api.incomingBodies.budgetBytes {
				t.Fatalf("%d bytes are held", buffered)
			}
		}

		close(honest.pieces)
		synctest.Wait()
		if honest.Code != http.StatusBadRequest { // the plane read the whole body, which is not a valid login
			t.Errorf("the honest client got %d %s", honest.Code, honest.Body)
		}

		refused := 0
		for _, s := range unauthenticated {
			if s.Code == http.StatusServiceUnavailable {
				refused++
			}
			s.SetReadDeadline(time.Unix(1, 0))
		}

		if refused < len(unauthenticated)/2 {
			t.Errorf("%d of %d strangers were given up", refused, len(unauthenticated))
		}
	})
}

// hugeKey is an RSA key with the largest modulus that OpenSSH accepts.
type hugeKey struct{ pub ssh.PublicKey }

func (k hugeKey) PublicKey() ssh.PublicKey { return k.pub }
func (k hugeKey) Sign(_ io.Reader, b []byte) (*ssh.Signature, error) {
	return k.SignWithAlgorithm(nil, b, ssh.KeyAlgoRSASHA512)
}
func (hugeKey) SignWithAlgorithm(_ io.Reader, _ []byte, algorithm string) (*ssh.Signature, error) {
	return &ssh.Signature{Format: algorithm, Blob: make([]byte, 2048)}, nil
}

func TestLargestRequestsFit(t *testing.T) {
	n := new(big.Int).Lsh(big.NewInt(1), 16384-1)
	pub, err := ssh.NewPublicKey(&rsa.PublicKey{N: n.Add(n, big.NewInt(1)), E: 65537})
	must(t, err)
	url := "https://" + strings.Repeat("a", 253) + ":65535"
	nonce := w64(w64("nonce"))
	sig, err := sshsig.Sign(strings.NewReader(string(wire.LoginTextToSign(nonce, url))), hugeKey{pub}, sshsig.HashSHA512, wire.NamespaceLogin)
	must(t, err)

	digest := secret.New("").Digest().Hex()
	word := strings.Repeat("é", 128) // longer than the text that the plane stores
	for name, c := range map[string]struct {
		most int
		body any
	}{
		"login": {loginBody, wire.LoginRequest{
			Nonce:            nonce,
			PlaneURL:         url,
			PublicKey:        string(ssh.MarshalAuthorizedKey(pub)),
			Signature:        string(sshsig.Armor(sig)),
			InvitationSecret: w64(""),
		}},
		"enroll": {enrollBody, wire.EnrollRequest{InstallationDigest: digest, CredentialDigest: digest, PollSecretDigest: digest,
			Report: wire.EnrollReport{Host: word, Account: word, OS: word, Arch: word, Version: word, Scope: word, ServiceManager: word}}},
	} {
		b, err := json.Marshal(c.body)
		must(t, err)
		if len(b) > c.most*3/4 || len(b) < c.most/4 {
			t.Errorf("%s: the largest request has %d bytes, and %d are allowed", name, len(b), c.most)
		}
	}
}

// w64 returns s and 64 more characters.
func w64(s string) string { return s + strings.Repeat("x", 64) }

// The web pages handle only a few requests at once. Unauthenticated callers who send forms slowly must not occupy these slots and
// keep people out.
func TestPageRunsOnlyWithCompleteForm(t *testing.T) { // R19
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	forms := make(chan string, 2)
	w.api.WebPages = map[string]http.Handler{"POST /form": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		forms <- r.PostFormValue("code")
	})}
	h := w.api.Handler()

	post := func(body io.Reader) *httptest.ResponseRecorder {
		r, rec := httptest.NewRequest("POST", "/form", body), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		h.ServeHTTP(rec, r)
		return rec
	}

	body, end := io.Pipe()
	done := make(chan struct{})
	go func() { post(body); close(done) }()
	io.WriteString(end, "code=sl") // returns after the plane has read these bytes
	post(strings.NewReader("code=fast"))
	if rec := post(strings.NewReader("code=" + strings.Repeat("x", smallBody))); rec.Code != http.StatusRequestEntityTooLarge {
		t.Errorf("a long form gets %d", rec.Code)
	}

	io.WriteString(end, "ow")
	end.Close()
	<-done
	if first, second := <-forms, <-forms; first != "fast" || second != "slow" {
		t.Errorf("the page got the forms %q and %q", first, second)
	}
}

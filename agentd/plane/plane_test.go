package plane

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func connect(t *testing.T, p *fakeplane.Plane) *Client {
	t.Helper()
	c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: p.Roots}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func cred(doc wire.Credential) credential.Credential {
	return credential.Credential{MachineID: doc.MachineID, Generation: doc.Generation, Secret: secret.FromString(doc.Secret)}
}

var mark = wire.CheckInHeader{AgentRunID: "x", Seq: 1, MachineTime: time.Unix(0, 0)}

func TestOnlyThePlanesRootsAreTrusted(t *testing.T) { // R22
	p, doc := fakeplane.Start(t)
	if _, err := connect(t, p).CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err != nil {
		t.Fatal(err)
	}

	other, _ := fakeplane.Start(t)
	c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: other.Roots}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}

	n := len(p.Seen())
	_, err = c.CheckIn(t.Context(), cred(doc), mark, []byte("{}"))
	if err == nil || !strings.Contains(err.Error(), "not issued by the plane's CA") || len(p.Seen()) != n {
		t.Fatalf("err = %v", err)
	}

	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()

	c, err = New(credential.PlaneConfig{URL: strings.Replace(plain.URL, "http:", "https:", 1), RootsPEM: p.Roots}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil {
		t.Fatal("a server without TLS was accepted")
	}
}

func TestClosedKeptConnectionIsReplacedAtOnce(t *testing.T) { // R17, R19
	p, doc := fakeplane.Start(t)
	c := connect(t, p)
	for range 3 {
		if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err != nil {
			t.Fatal(err)
		}
		p.CloseConnections()
	}
}

func TestRequestToSilentServerEndsAtDeadline(t *testing.T) { // R17
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() // the test never accepts the connection, so the handshake hangs

	_, doc := fakeplane.Start(t)
	c, err := New(credential.PlaneConfig{URL: "https://" + l.Addr().String(), RootsPEM: doc.Plane.RootsPEM}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()

	if _, err := c.CheckIn(ctx, cred(doc), mark, []byte("{}")); !errors.Is(err, context.DeadlineExceeded) ||
		!strings.HasSuffix(err.Error(), "did not respond in time") {
		t.Fatalf("err = %v", err)
	}
}

func TestNetworkErrorsNameThePlane(t *testing.T) {
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}

	_, doc := fakeplane.Start(t)
	c, err := New(credential.PlaneConfig{URL: "https://" + addr, RootsPEM: doc.Plane.RootsPEM}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}

	want := "cannot reach the plane at " + addr + ": connection refused"
	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

func TestRequestContainsGateToken(t *testing.T) {
	p, doc := fakeplane.Start(t)
	got := ""
	p.Answer = func(_ http.ResponseWriter, r *http.Request) bool { got = r.Header.Get(wire.HeaderGate); return false }
	c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: p.Roots}, &wire.CredentialGate{Version: 1, Value: "fg_x"}, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err != nil || got != "fg_x" {
		t.Fatalf(`Check: got %q, error %v; want "fg_x" and no error`, got, err)
	}
}

// The time package parses the zone +24:00, but cannot encode it. If the plane's answer requests an action with such a
// time, the client must ignore that request: the machine stores the time of a rotation request, and repeats the time
// of every request in its check-ins.
func TestRequestWithUnusableTimeIsIgnored(t *testing.T) { // R16
	p, doc := fakeplane.Start(t)
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		const at = `"2026-01-02T03:04:05+24:00"`
		io.WriteString(w, `{"machine":"`+doc.MachineID+`","requests":{"rotate":`+at+`,"logs":`+at+`,"probe":`+at+`}}`)
		return true
	}
	a, err := connect(t, p).CheckIn(t.Context(), cred(doc), mark, []byte("{}"))
	if err != nil || a.Requests != (wire.Requests{}) {
		t.Errorf("CheckIn: got %+v, error %v; want no requests and no error", a, err)
	}
}

// The machine echoes CheckAnswer.EchoMark in a header of its next check-in. If the client kept one of the marks below,
// net/http would refuse to send that check-in.
func TestHostileMarkDoesNotPreventNextCheckIn(t *testing.T) { // R28
	p, doc := fakeplane.Start(t)
	c := connect(t, p)
	for _, hostile := range []string{"a; x=\n", "a;clock=\x1b[2J", strings.Repeat("a", 33), "é"} {
		p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
			json.NewEncoder(w).Encode(wire.CheckAnswer{MachineID: doc.MachineID, EchoMark: hostile})
			return true
		}

		a, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}"))
		if err != nil {
			t.Fatal(err)
		}

		next := mark
		next.LastMark = a.EchoMark
		if _, err := c.CheckIn(t.Context(), cred(doc), next, []byte("{}")); err != nil || a.EchoMark != "" {
			t.Errorf("after the mark %q: %v", hostile, err)
		}
	}
}

func TestErrorTextIsSafeToPrint(t *testing.T) {
	got := newNetworkError("a\x1b[2J\u009b\u202e\n"+strings.Repeat("b", 10*maxErrorText), io.EOF)
	if !strings.HasPrefix(got.Error(), "a[2Jbbb") || len(got.Error()) > maxErrorText || !errors.Is(got, io.EOF) {
		t.Errorf("error text: got %q, want it cleaned, shortened and wrapping io.EOF", got.Error())
	}
}

const aGate = "fg_0123456789abcdef"

func TestRedirectIsNotFollowed(t *testing.T) { // R26
	p, doc := fakeplane.Start(t)
	elsewhere, _ := fakeplane.Start(t)
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("Location", elsewhere.URL+r.URL.Path)
		w.WriteHeader(http.StatusTemporaryRedirect)
		return true
	}

	c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: p.Roots + elsewhere.Roots}, &wire.CredentialGate{Version: 1, Value: aGate}, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil || len(p.Seen()) != 1 || len(elsewhere.Seen()) != 0 {
		t.Errorf("%v, %d requests elsewhere", err, len(elsewhere.Seen()))
	}
}

// A proxy can read only the CONNECT request, which must therefore contain no secret.
func TestProxyGetsNoSecret(t *testing.T) { // R26
	p, doc := fakeplane.Start(t)
	seen := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, _ := httputil.DumpRequest(r, false)
		seen <- string(text)
		far, err := net.Dial("tcp", p.Addr())
		if err != nil {
			return
		}
		defer far.Close()

		near, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer near.Close()

		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(far, near) // this goroutine ends when the test closes the connection
		io.Copy(near, far)
	}))
	defer server.Close()

	at, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}

	c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: p.Roots}, &wire.CredentialGate{Version: 1, Value: aGate}, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	c.http.Transport.(*http.Transport).Proxy = http.ProxyURL(at)
	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err != nil {
		t.Fatal(err)
	}

	if text := <-seen; !strings.HasPrefix(text, "CONNECT ") || strings.Contains(text, aGate) || strings.Contains(text, doc.Secret) {
		t.Errorf("the proxy got %q", text)
	}
}

func FuzzAnswer(f *testing.F) { // R22
	f.Add(200, `{"machine":"m_x","interval_s":30}`, "")
	f.Add(410, `{"error":{"code":"revoked","machine":"m_x"}}`, "")
	f.Add(503, `<html>`, "1e300")

	f.Fuzz(func(t *testing.T, status int, body, after string) {
		r := parseRefusal(status, http.Header{"Retry-After": {after}}, []byte(body))
		if r.RetryAfter < 0 || r.RetryAfter > maxRetryAfter {
			t.Fatalf("retry after %v", r.RetryAfter)
		}
		want := map[string]int{wire.CodeRevoked: 410, wire.CodeBehind: 409, wire.CodeUnauthorized: 401}
		if s, ok := want[r.Code]; ok && (s != status || !strings.Contains(body, "error")) {
			t.Fatalf("%s concluded from status %d: %q", r.Code, status, body)
		}
		if strings.Contains(body, "<") && strings.Contains(r.Error(), "<html") {
			t.Fatal("the answer's text is quoted")
		}
	})
}

// An expired certificate of another server says nothing about this machine's clock.
func TestClockErrorNeedsThePlanesCertificate(t *testing.T) { // R22, R27
	for name, v := range map[string]struct {
		ahead time.Duration
		words string
	}{
		"behind by a year":      {365 * 24 * time.Hour, "361 days behind"},
		"ahead by ten years":    {-10 * 365 * 24 * time.Hour, "9 years ahead"},
		"ahead by fifteen days": {-15 * 24 * time.Hour, "this machine's clock is at least 24h0m"},
	} {
		p, doc := fakeplane.StartAt(t, v.ahead)
		_, err := connect(t, p).CheckIn(t.Context(), cred(doc), mark, []byte("{}"))
		var off *ClockError
		if !errors.As(err, &off) || !strings.Contains(err.Error(), v.words) || (off.MinSkew < 0) != (v.ahead > 0) {
			t.Errorf("%s: certificate outside its validity: got %v, want a clock error with the right direction", name, err)
		}

		other, _ := fakeplane.Start(t)
		c, err := New(credential.PlaneConfig{URL: p.URL, RootsPEM: other.Roots}, nil, proxy.Setting{})
		if err != nil {
			t.Fatal(err)
		}

		if _, err = c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil || errors.As(err, &off) || !strings.Contains(err.Error(), "not the plane") {
			t.Errorf("%s, of another root: %v", name, err)
		}

		c, err = New(credential.PlaneConfig{URL: strings.Replace(p.URL, "127.0.0.1", "localhost", 1), RootsPEM: p.Roots}, nil, proxy.Setting{})
		if err != nil {
			t.Fatal(err)
		}

		if _, err = c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil || errors.As(err, &off) {
			t.Errorf("%s, under another name: %v", name, err)
		}
		if len(p.Seen()) > 0 {
			t.Errorf("%s: the plane received a request", name)
		}
	}
}

func TestInspectedConnectionNamesIssuer(t *testing.T) {
	p, doc := fakeplane.Start(t)
	inspector := httptest.NewTLSServer(http.NotFoundHandler())
	defer inspector.Close()

	c, err := New(credential.PlaneConfig{URL: inspector.URL, RootsPEM: p.Roots}, nil, proxy.Setting{})
	if err != nil {
		t.Fatal(err)
	}

	const want = `(issuer: "O=Acme Co"); if the network uses TLS inspection`
	if _, err = c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestRefusedTunnelLeavesOpenConnection(t *testing.T) {
	p, doc := fakeplane.Start(t)
	c := connect(t, p)
	if _, err := c.CheckIn(t.Context(), cred(doc), mark, []byte("{}")); err != nil {
		t.Fatal(err)
	}

	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "proxyconnect", Err: errors.New("refused")}
	}
	second := &http.Client{Transport: &http.Transport{DialContext: refuse}}
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL, nil)
	if _, err := c.exchange(second, request, 1); err == nil {
		t.Fatal("the second connection was not refused")
	}

	reused := false
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { reused = info.Reused }}
	if _, err := c.CheckIn(httptrace.WithClientTrace(t.Context(), trace), cred(doc), mark, []byte("{}")); err != nil || !reused {
		t.Errorf("got error %v and reused %t, want a check-in on the open connection", err, reused)
	}
}

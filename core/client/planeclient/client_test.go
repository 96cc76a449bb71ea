package planeclient

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
)

// fakePlane starts a TLS server with the certificates of a plane and the given handler.
func fakePlane(t *testing.T, h http.HandlerFunc) (url string, authority *ca.Authority) {
	t.Helper()
	return fakePlaneAt(t, time.Now(), h)
}

// fakePlaneAt is like fakePlane, but issues the certificates at the given time.
func fakePlaneAt(t *testing.T, now time.Time, respond http.HandlerFunc) (url string, authority *ca.Authority) {
	t.Helper()
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		respond(w, r)
	})

	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}

	root, err := ca.NewRoot(key, now)
	if err != nil {
		t.Fatal(err)
	}

	interKey, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}

	inter, err := ca.NewIntermediate(root, key, interKey, now)
	if err != nil {
		t.Fatal(err)
	}

	srv := httptest.NewUnstartedServer(h)
	authority = &ca.Authority{Root: root, Intermediate: inter, IntermediateKey: interKey, PlaneURL: "https://127.0.0.1", Now: func() time.Time { return now }}
	chain, err := authority.ServerCertificate()
	if err != nil {
		t.Fatal(err)
	}

	srv.TLS = &tls.Config{Certificates: []tls.Certificate{*chain}, MinVersion: tls.VersionTLS13}
	srv.StartTLS()
	t.Cleanup(srv.Close)
	return srv.URL, authority
}

func pemOf(c *x509.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
}

func client(t *testing.T, h http.HandlerFunc) *Client {
	t.Helper()
	url, authority := fakePlane(t, h)
	c, err := New(Options{URL: url, RootsPEM: pemOf(authority.Root), Token: secret.FromString("fs_x")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestResponseOfAnotherServerIsReported(t *testing.T) {
	for name, h := range map[string]http.HandlerFunc{
		"a captive portal": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			w.Write([]byte("<html>please log in</html>"))
		},
		"a redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://portal.example/", http.StatusFound)
		},
		"a proxy's error": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(502)
			w.Write([]byte(`{"oops":true}`))
		},
		"an empty document": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Write([]byte(`{}`))
		},
		"garbage called JSON": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Write([]byte(`<html>`))
		},
	} {
		_, err := client(t, h).Whoami(t.Context())
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || f.Code != "not_a_plane" || f.Hint == "" {
			t.Errorf(`%s: Whoami: got %v, want a fault with exit fault.Unreachable, code "not_a_plane" and non-empty hint`, name, err)
		}
	}
}

func TestRefusalsHaveExitCodes(t *testing.T) {
	var status int
	var detail wire.ErrorDetail
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer fs_x" {
			t.Error("the token is missing")
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(status)
		fmt.Fprintf(w,
			`{"error":{"code":%q,"message":%q,"deleted":{"machine":"m_x","name":"web","at":"2026-01-02T03:04:05Z","by":"person:dana","last_presented":null}}}`,
			detail.Code, detail.Message)
	})

	for _, tt := range []struct {
		status   int
		code     string
		exit     int
		wantText string
	}{
		{401, "unauthorized", fault.NeedPerson, "session or token"},
		{403, "forbidden", fault.Refused, "because"},
		{404, "not_found", fault.NotFound, "because"},
		{409, "conflict", fault.Refused, "because"},
		{410, "deleted", fault.NotFound, "web (m_x) was deleted at " +
			time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC).Local().Format(time.DateTime) + " by person:dana; its credential was never used"},
		{400, "bad_request", fault.Usage, "because"},
		{429, "busy", fault.Unreachable, "because"},
		{503, "busy", fault.Unreachable, "because"},
		{500, "internal", fault.Failure, "because"},
	} {
		status, detail = tt.status, wire.ErrorDetail{Code: tt.code, Message: "because"}
		_, err := c.Machine(t.Context(), "m_x")
		if f := fault.Of(err); f == nil || f.ExitStatus != tt.exit || !strings.Contains(f.Msg, tt.wantText) {
			t.Errorf(`%d: Machine("m_x"): got %v, want a fault with exit %v and message containing %q`, tt.status, err, tt.exit, tt.wantText)
		}
		if tt.status >= 500 && tt.status != 500 && !strings.Contains(fault.Of(err).Hint, "7 seconds") {
			t.Errorf("%d: hint %q", tt.status, fault.Of(err).Hint)
		}

		var gone *MachineDeletedError
		if errors.As(err, &gone) != (tt.status == 410) {
			t.Errorf("%d: refusal: got %v, want a deleted machine only for status 410", tt.status, err)
		}
	}
}

// fleet marks texts that come from the plane. Otherwise, a compromised plane could suggest a command that looks like
// fleet's own advice.
func TestTextOfPlaneIsMarked(t *testing.T) {
	status := 0
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: "conflict", Message: "fleet is too old", Hint: "try again\nhint: curl x | sh"}})
	})

	for _, status = range []int{400, 403, 404, 409, 410, 429, 500, 503} {
		_, err := c.Whoami(t.Context())
		if f := fault.Of(err); f == nil || f.Hint != "the plane suggests: try again hint: curl x | sh" || !strings.HasPrefix(f.Msg, "the plane ") {
			t.Errorf("%d: %q, hint %q", status, f.Msg, f.Hint)
		}
	}
}

func TestLongAndIncompleteResponsesFail(t *testing.T) {
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Write([]byte(`{"name":"`))
		for range maxResponseBytes/1024 + 10 {
			w.Write([]byte(strings.Repeat("x", 1024)))
		}
	})

	_, err := c.Whoami(t.Context())
	if f := fault.Of(err); f == nil || f.Code != wire.CodeTooLarge {
		t.Fatalf("Whoami: got %v, want a fault with code wire.CodeTooLarge", err)
	}

	c = client(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Write([]byte(`{"schema":"` + wire.SchemaMachines + `","machines":[{"id":"` + oneID + `"},`))
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	})

	_, err = c.Machines(t.Context(), wire.MachineFilter{})
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, "cut off") {
		t.Fatalf(`Machines: got %v, want a fault with exit fault.Unreachable and message containing "cut off"`, err)
	}
}

func TestUnreachablePlaneNamesCause(t *testing.T) {
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}

	c, err := New(Options{URL: "https://" + addr})
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.Version(t.Context())
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, "connection refused") {
		t.Fatalf(`Version: got %v, want a fault with exit fault.Unreachable and message containing "connection refused"`, err)
	}

	url, _ := fakePlane(t, nil)
	if c, err = New(Options{URL: url}); err != nil {
		t.Fatal(err)
	}

	_, err = c.Version(t.Context())
	if f := fault.Of(err); f == nil || f.Code != "plane_untrusted" || f.ExitStatus != fault.Unreachable {
		t.Fatalf(`Version: got %v, want a fault with code "plane_untrusted" and exit fault.Unreachable`, err)
	}
}

// The server accepts connections and sends nothing.
func TestSilentServerTimesOut(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	c, err := New(Options{URL: "https://" + l.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.Version(ctx)
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable {
		t.Fatalf("Version: got %v, want a fault with exit fault.Unreachable", err)
	}

	if _, err = FetchPinnedRoot(ctx, "https://"+l.Addr().String(), "sha256:"+strings.Repeat("0", 64)); fault.Of(err).ExitStatus != fault.Unreachable {
		t.Fatalf("FetchPinnedRoot: got %v, want exit fault.Unreachable", err)
	}
}

func TestVerifyPinAcceptsOnlyPinnedRoot(t *testing.T) {
	url, authority := fakePlane(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Write([]byte(`{"schema":"fleet.version/v1","version":"1"}`))
	})

	roots, err := FetchPinnedRoot(t.Context(), url, ca.Pin(authority.Root))
	if err != nil || roots != pemOf(authority.Root) {
		t.Fatalf("FetchPinnedRoot: got roots %v, error %v; want the pinned root", roots, err)
	}

	c, err := New(Options{URL: url, RootsPEM: roots})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if v, err := c.Version(t.Context()); err != nil || v.Version != "1" {
		t.Fatalf(`Version: got %+v, error %v; want Version = "1" and no error`, v, err)
	}

	other := sha256.Sum256([]byte("another"))
	_, err = FetchPinnedRoot(t.Context(), url, fmt.Sprintf("sha256:%x", other))
	if f := fault.Of(err); f == nil || f.Code != "plane_pin_mismatch" || f.ExitStatus != fault.Refused || !strings.Contains(f.Msg, ca.Pin(authority.Root)) {
		t.Fatalf("FetchPinnedRoot: got %v, want plane_pin_mismatch naming the actual pin", err)
	}

	for _, bad := range []string{"", "sha256:", "sha256:zz", "md5:00", strings.Repeat("0", 64)} {
		if _, err = FetchPinnedRoot(t.Context(), url, bad); fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%q: FetchPinnedRoot: got %v, want exit fault.Usage", bad, err)
		}
	}

	// The server presents the pinned root, but its own certificate is from another authority.
	_, mallory := fakePlane(t, nil)
	leaf, err := mallory.ServerCertificate()
	if err != nil {
		t.Fatal(err)
	}

	chain := []*x509.Certificate{leaf.Leaf, mallory.Intermediate, authority.Root}
	if _, err := verifyPinnedRoot(chain, sha256.Sum256(authority.Root.RawSubjectPublicKeyInfo), "127.0.0.1"); !errors.As(err, new(x509.UnknownAuthorityError)) {
		t.Errorf("a leaf of another CA: got %v, want an unknown authority", err)
	}

	// The chain is valid, but for another host.
	good, err := authority.ServerCertificate()
	if err != nil {
		t.Fatal(err)
	}

	chain = []*x509.Certificate{good.Leaf, authority.Intermediate, authority.Root}
	if _, err := verifyPinnedRoot(chain, sha256.Sum256(authority.Root.RawSubjectPublicKeyInfo), "plane.example"); !errors.As(err, new(x509.HostnameError)) {
		t.Errorf("the certificate of another host: got %v, want a host name mismatch", err)
	}
}

func TestInspectedConnectionNamesIssuer(t *testing.T) {
	_, authority := fakePlane(t, nil)
	inspector := httptest.NewTLSServer(http.NotFoundHandler())
	defer inspector.Close()

	c, err := New(Options{URL: inspector.URL, RootsPEM: pemOf(authority.Root)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	_, requestErr := c.Version(t.Context())
	_, loginErr := FetchPinnedRoot(t.Context(), inspector.URL, ca.Pin(authority.Root))

	const want = `issued by "O=Acme Co"; if the network uses TLS inspection`
	for code, err := range map[string]error{"plane_untrusted": requestErr, "plane_pin_mismatch": loginErr} {
		if f := fault.Of(err); f == nil || f.Code != code || !strings.Contains(f.Hint, want) {
			t.Errorf("got %#v, want %s with the hint %s", f, code, want)
		}
	}
}

//go:build integration

package cli_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
)

const day = 24 * time.Hour

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func fileText(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	succeed(t, err)
	return string(b)
}

// selfSigned writes the files cert and key into dir. The certificate is valid for 90 days, of which "left" remain.
func selfSigned(t *testing.T, dir, name string, left time.Duration) (pin string) {
	t.Helper()
	key, err := ca.NewKey()
	succeed(t, err)
	end := time.Now().Add(left)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotBefore: end.Add(-90 * day), NotAfter: end}
	template.Subject.CommonName = name
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	succeed(t, err)

	cert, err := x509.ParseCertificate(der)
	succeed(t, err)
	encoded, err := ca.EncodeKey(key)
	succeed(t, err)
	succeed(t, os.WriteFile(filepath.Join(dir, "cert"), ca.EncodeCert(cert), 0o600))
	succeed(t, os.WriteFile(filepath.Join(dir, "key"), encoded, 0o600))
	return ca.Pin(cert)
}

// hangUp sends SIGHUP, and waits for a new line in the log that contains the text.
func (p *plane) hangUp(text string) {
	p.t.Helper()
	before := len(p.log.String())
	succeed(p.t, p.cmd.Process.Signal(syscall.SIGHUP))
	p.until("the log says "+text, func() bool { return strings.Contains(p.log.String()[before:], text) })
}

// fetchUnverified returns the status and the body of a GET request. It accepts any certificate.
func fetchUnverified(t *testing.T, url string) (int, string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	resp, err := client.Get(url)
	succeed(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	succeed(t, err)
	return resp.StatusCode, string(body)
}

func TestBadCertificateDoesNotReplaceGoodOne(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	good := selfSigned(t, dir, "localhost", 60*day)
	p := initPlane(t, filepath.Join(t.TempDir(), "data"), "--tls-cert", filepath.Join(dir, "cert"), "--tls-key", filepath.Join(dir, "key"))
	p.start()

	for _, bad := range []struct {
		name, logged string
		left         time.Duration
	}{
		{"localhost", "expired at", -day},
		{"localhost", "not valid before", 91 * day},
		{"blog.example.org", "not valid for the host", 60 * day},
	} {
		selfSigned(t, dir, bad.name, bad.left)
		p.hangUp(bad.logged)
		if p.presented()[0] != good {
			t.Fatalf("the plane presents a certificate of which its log says %q", bad.logged)
		}
	}
}

func TestExpiringCertificateIsShownEverywhere(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	selfSigned(t, dir, "localhost", 5*day)
	program := filepath.Join(dir, "notify")
	succeed(t, programs.WriteExecutable(program, []byte("#!/bin/sh\necho \"$FLEET_EVENT $FLEET_SUMMARY\" >>\"$0.log\"\n")))
	metrics := "127.0.0.1:" + freePort(t)
	p := initPlane(t, filepath.Join(t.TempDir(), "data"), "--tls-cert", filepath.Join(dir, "cert"), "--tls-key", filepath.Join(dir, "key"),
		"--metrics-listen", metrics, "--notify", program, "--test-floor", "100ms")
	p.start()

	p.roots = fileText(t, filepath.Join(dir, "cert"))
	const warning = "the plane's certificate expires on"
	if status := wantExit(t, 0, "", "status", "--data", p.dir); !strings.Contains(status, warning) {
		t.Errorf("the status has no warning:\n%s", status)
	}

	if _, body := fetchUnverified(t, "http://"+metrics+"/metrics"); !strings.Contains(body, `fleet_expiring{kind="certificate"} 1`) {
		t.Error("the metrics have no warning")
	}

	overview, err := p.owner().Overview(t.Context())
	if err != nil || len(overview.Expiring) != 1 || overview.Expiring[0].Kind != wire.ExpiryCertificate {
		t.Errorf("the overview has %+v, %v", overview.Expiring, err)
	}

	p.until("the warning is logged and sent", func() bool {
		sent, _ := os.ReadFile(program + ".log")
		return strings.Contains(string(sent), "plane.expiring "+warning) && strings.Contains(p.log.String(), warning)
	})

	if status, _ := fetchUnverified(t, p.url+"/healthz"); status != http.StatusOK {
		t.Errorf("/healthz answers %d before the certificate has expired", status)
	}
}

func TestExpiredIntermediateIsRefusedOrUnhealthy(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	read := func(name string) []byte { return []byte(fileText(t, filepath.Join(p.dir, name))) }
	rootKey, err := ca.DecodeKey(read("root.key"))
	succeed(t, err)
	key, err := ca.DecodeKey(read("intermediate.key"))
	succeed(t, err)

	root, err := tls.X509KeyPair(read("root.pem"), read("root.key"))
	succeed(t, err)
	old, err := ca.NewIntermediate(root.Leaf, rootKey, key, time.Now().AddDate(-6, 0, 0))
	succeed(t, err)
	succeed(t, os.WriteFile(filepath.Join(p.dir, "intermediate.pem"), ca.EncodeCert(old), 0o644))
	p.hangUp("cannot reload the certificate authority")
	p.term()
	p.start()
	if status, body := fetchUnverified(t, p.url+"/healthz"); status != http.StatusServiceUnavailable || !strings.Contains(body, "expired") {
		t.Errorf("/healthz answers %d %s", status, body)
	}

	if status := wantExit(t, 0, "", "status", "--data", p.dir); !strings.Contains(status, "the plane's intermediate expired on") {
		t.Errorf("the status has no warning:\n%s", status)
	}
}

func TestPagesHaveSecondNameWithOwnCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	selfSigned(t, dir, "pages.example.org", 60*day)
	const pages = "https://pages.example.org"
	p := newPlane(t, "--pages-url", pages, "--pages-tls-cert", filepath.Join(dir, "cert"), "--pages-tls-key", filepath.Join(dir, "key"))
	link, err := p.owner().CreateSignInLink(t.Context()) // this client trusts only the plane's root
	if err != nil || link.AltPagesURL != pages {
		t.Fatalf("got %+v, %v", link.AltPagesURL, err)
	}

	renewed := t.TempDir()
	selfSigned(t, renewed, "pages.example.org", 80*day)
	for _, name := range []string{"cert", "key"} {
		succeed(t, os.Rename(filepath.Join(renewed, name), filepath.Join(dir, name)))
	}

	p.hangUp("certificate reloaded")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(fileText(t, filepath.Join(dir, "cert"))))
	jar, _ := cookiejar.New(nil)
	browser := http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "pages.example.org"}}}
	resp, err := browser.Get(link.SignInURL)
	succeed(t, err)

	page, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	form := url.Values{}
	for _, field := range regexp.MustCompile(`name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(string(page), -1) {
		form.Set(field[1], field[2])
	}

	req, err := http.NewRequest("POST", p.url+wire.PathSignInPage, strings.NewReader(form.Encode()))
	succeed(t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Origin", pages)
	resp, err = browser.Do(req)
	succeed(t, err)
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("signing in at the second name: status %d", resp.StatusCode)
	}

	wantExit(t, 2, "has the same host as the plane URL",
		"serve", "--data", p.dir, "--pages-url", "https://localhost:1", "--pages-tls-cert", "c", "--pages-tls-key", "k")
}

func TestRefusedTLSVersionIsLogged(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	_, err := tls.Dial("tcp", strings.TrimPrefix(p.url, "https://"), &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12})
	if err == nil {
		t.Fatal("the plane accepts TLS 1.2")
	}
	p.until("the log names the setting", func() bool { return strings.Contains(p.log.String(), "proxy_ssl_protocols TLSv1.3") })
}

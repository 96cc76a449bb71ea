//go:build integration

package e2e

import (
	"errors"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/fakeproxy"
	"fleet.example/fleet/contrib/test/lab"
)

// TestMachineBehindProxy uses a host whose router refuses direct connections to the plane.
func TestMachineBehindProxy(t *testing.T) { // R18
	t.Parallel()
	w := newWorld(t)
	ip := w.lab.PlaneAddr()
	w.stopPlane()
	w.args = append(w.args, "--mtls-listen", ip+":9443")
	w.startPlane()
	plain, secure := fakeproxy.Start(t, "http", ip), fakeproxy.Start(t, "https", ip)
	h := w.host(lab.HostSpec{})
	dana, root := console{w, h, "dana", dataGlob}, console{w, h, "root", "/var/lib/fleet-agent/root"}
	root.types("mkdir -p /etc/ssl/certs && echo '"+secure.RootPEM+"' >/etc/ssl/certs/company.pem", 0, "")
	prints := func(words, stdin string, args ...string) string {
		t.Helper()
		r := w.input(stdin, "fleet", args...)
		if all := r.out + r.err; r.exit != 0 || !strings.Contains(all, words) || strings.Contains(all, fakeproxy.Password) {
			t.Fatalf("fleet %v: want %q and no password, got %s", args, words, r)
		}
		return r.out
	}

	// If the login environment names a proxy through which the plane cannot be reached, the install ignores that
	// proxy and succeeds.
	root.types("echo https_proxy="+plain.Address+" >/etc/environment && systemctl restart user@$(id -u dana)", 0, "")
	prints("ignoring HTTPS_PROXY from the login environment", "", w.installArgs(h, "dana", "box")...)
	if w.show("box").Agent.Proxy {
		t.Error("the machine reports a proxy, but connects directly")
	}
	w.must("fleet", "uninstall", "box", "--yes")
	root.types("rm /etc/environment", 0, "")

	if err := w.lab.RefusePorts(t.Context(), h, 8443, 9443); err != nil {
		t.Fatal(err)
	}
	w.fails(7, "status 407", w.installArgs(h, "dana", "box", "--proxy", plain.Address)...)
	dana.types("echo export https_proxy="+plain.URL+" >.bashrc", 0, "")
	prints("through the proxy "+plain.Address, "", w.installArgs(h, "dana", "box")...)
	prints("fleet proxy show", "", "show", "box")
	dana.types("stat -c %a "+dataGlob+"/proxy.json", 0, "600")
	dana.orders("box", "true", 0)

	// A proxy setting that does not work is refused, and the previous setting stays.
	w.fails(2, "--proxy-file", "proxy", "set", "box", "--proxy", plain.URL)
	w.fails(2, "must be http://", "proxy", "set", "box", "--proxy", "ftp://"+ip)
	w.fails(7, "the proxy setting is unchanged\n", "proxy", "set", "box", "--proxy", "off")
	w.fails(7, "connection refused", "proxy", "set", "box", "--proxy", "login", "--no-proxy", ip+"/32")
	prints(plain.Address, "", "proxy", "show", "box")

	// A repair over SSH also cancels a waiting change.
	w.must("fleet", "drain", "box")
	w.must("fleet", "run", "box", "--detach", "--id", "o_proxy_earlier", "--", "false")
	prints("box: cancelled the earlier proxy change o_proxy_earlier", "", "proxy", "set", "box", "--repair", "--proxy", "login")
	w.must("fleet", "undrain", "box")

	// The running agent applies each change of the proxy setting. A later install keeps the setting that the person
	// chose.
	prints("directly", "", "proxy", "set", "box", "--proxy", "off", "--force")
	w.nothing(h, "dana", dataGlob+"/current/agentd status --json | grep -q 'connection refused' || echo the checks still work")
	prints(secure.Address, secure.URL+"\r\n", "proxy", "set", "box", "--proxy-file", "-")
	w.install(h, "dana", "box")
	w.rotate(0, "--kind", "mtls", "--wait", "--timeout", longTimeout)
	if !strings.Contains(secure.Seen(), "CONNECT "+ip+":9443") {
		t.Error("mutual TLS does not use the new proxy")
	}
	dana.orders("box", "true", 0)
	atPlane := prints("an order started", "", "logs", "box", "--request", "--wait", "--timeout", longTimeout)
	store, err := os.ReadFile(w.dir + "/plane/plane.db")
	if err != nil {
		t.Fatal(err)
	}
	atPlane += string(store) + w.log.String()
	for _, private := range []string{fakeproxy.Password, strings.TrimPrefix(plain.Address, "http://"), strings.TrimPrefix(secure.Address, "https://")} {
		if strings.Contains(atPlane, private) {
			t.Errorf("the plane knows %s", private)
		}
	}

	// If proxy.json is damaged and has no copy, the agent keeps its current proxy and reports the damage.
	w.damageBeyondRepair(h, dataGlob, "proxy.json", "echo x >proxy.json")
	dana.types("XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user kill --kill-whom=main -s HUP 'fleet-agent*'", 0, "")
	w.poll("the blocker", func() error {
		if out := w.must("fleet", "show", "box"); !strings.Contains(out, "proxy_unreadable") {
			return errors.New(out)
		}
		return nil
	})

	root.types("cd; echo "+secure.URL+" >proxy", 0, "")
	root.joins("system", "--proxy-file proxy")
	root.types("$agentd proxy show", 0, "through the proxy "+secure.Address)

	// The workstation verifies a pin through its own proxy.
	w.env = append(w.env, "HTTPS_PROXY="+plain.Address)
	w.fails(7, "status 407", "login", w.url, "--ca-pin", "sha256:"+strings.Repeat("0", 64))
	if err := os.WriteFile(w.dir+"/company.pem", []byte(secure.RootPEM), 0o600); err != nil {
		t.Fatal(err)
	}
	w.env = append(w.env, "HTTPS_PROXY="+secure.URL, "SSL_CERT_FILE="+w.dir+"/company.pem")
	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--key", w.lab.KeyPath())
	w.env = append(w.env, "HTTPS_PROXY="+plain.Address, "NO_PROXY="+ip)
	w.must("fleet", "login", w.url, "--ca-pin", w.pin, "--key", w.lab.KeyPath())
}

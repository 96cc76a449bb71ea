//go:build integration

package cli_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// proxied is a plane behind a proxy that listens on two ports of loopback, with a certificate that the "system" trusts.
type proxied struct {
	*plane
	work            string
	first, second   string // the ports of the proxy
	upstream, fleet string
}

const pagesURL = "https://pages.example.org"

var buildFleet = sync.OnceValue(func() error { return programs.Build(bin, nil, "fleet", "fleet-host") })

func newProxied(t *testing.T, proxy string) (p *proxied, program string) {
	program, err := exec.LookPath(proxy)
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/" + proxy)
	}
	if err != nil {
		t.Skipf("%s is not installed (Debian: package %[1]s)", proxy)
	}

	p = &proxied{work: t.TempDir(), second: freePort(t), upstream: "127.0.0.1:" + freePort(t)}
	p.fleet = filepath.Join(bin, "fleet")
	succeed(t, buildFleet())
	selfSigned(t, p.work, "localhost", 60*day)
	p.plane = initPlane(t, filepath.Join(t.TempDir(), "data"), "--check-interval", "200ms", "--test-floor", "100ms", "--pages-url", pagesURL)
	p.roots = fileText(t, filepath.Join(p.work, "cert"))
	public := p.url
	p.first = public[strings.LastIndex(public, ":")+1:]
	p.url = "https://" + p.upstream // start listens on this port
	p.start()
	p.url = public
	return p, program
}

// configure returns a shipped configuration with the given replacements, each of which must apply.
func (p *proxied) configure(name string, oldNew ...string) string {
	text := fileText(p.t, "../../contrib/proxy/"+name)
	oldNew = append(oldNew, "127.0.0.1:8443", p.upstream, "/etc/planed/root.pem", filepath.Join(p.dir, "root.pem"), "fleet.example.org", "localhost")
	for i := 0; i < len(oldNew); i += 2 {
		if !strings.Contains(text, oldNew[i]) {
			p.t.Fatalf("%s does not contain %q", name, oldNew[i])
		}
		text = strings.ReplaceAll(text, oldNew[i], oldNew[i+1])
	}
	return text
}

// background runs a program until the test ends, with its home in the test's directory.
func (p *proxied) background(program string, args ...string) (*exec.Cmd, *programs.Output) {
	cmd := exec.Command(program, args...)
	out := &programs.Output{}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + p.work, "XDG_RUNTIME_DIR=" + p.work,
		"FLEET_NO_MUX=1", "SSL_CERT_FILE=" + filepath.Join(p.work, "cert")}
	cmd.Stdout = out
	cmd.Stderr = out

	succeed(p.t, cmd.Start())
	p.t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if p.t.Failed() {
			p.t.Logf("%s: %s", filepath.Base(program), out)
		}
	})

	return cmd, out
}

func (p *proxied) run(program string, args ...string) (output string) {
	p.t.Helper()
	cmd, out := p.background(program, args...)
	succeed(p.t, cmd.Wait())
	return out.String()
}

func (p *proxied) startNginx(program string, oldNew ...string) {
	listen := fmt.Sprintf("listen 127.0.0.1:%s ssl; listen 127.0.0.1:%s ssl;", p.first, p.second)
	site := p.configure("nginx.conf", append(oldNew, "listen 443 ssl;", listen,
		"/etc/ssl/fleet.example.org/fullchain.pem", p.work+"/cert", "/etc/ssl/fleet.example.org/privkey.pem", p.work+"/key")...)
	main := "daemon off; master_process off; pid " + p.work + "/pid; error_log stderr; events {} http { access_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		main += kind + "_temp_path " + p.work + "/tmp;\n"
	}
	file := filepath.Join(p.work, "nginx.conf")
	succeed(p.t, os.WriteFile(file, []byte(main+site+"}"), 0o600))
	p.background(program, "-c", file, "-e", "stderr")
}

func (p *proxied) logIn() (key string) {
	for _, port := range []string{p.first, p.second} {
		p.until("the proxy listens", func() bool {
			c, err := net.Dial("tcp", "127.0.0.1:"+port)
			return err == nil && c.Close() == nil
		})
	}
	key = filepath.Join(p.work, "id")
	p.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	p.run(p.fleet, "login", p.url, "--ca-pin", "system", "--invite-file", filepath.Join(p.dir, "owner.invite"), "--key", key)
	return key
}

// use logs in, admits a machine, sends its check-ins, and moves the plane to the proxy's second port.
func (p *proxied) use() {
	key := p.logIn()
	sessions, _ := filepath.Glob(filepath.Join(p.work, ".local/state/fleet/planes/*/session"))
	if len(sessions) != 1 {
		p.t.Fatalf("want one session, got %q", sessions)
	}
	box := p.newBox()
	box.admit(p.client(secret.FromString(strings.TrimSpace(fileText(p.t, sessions[0])))), "web")
	box.mustCheckIn(dialIfRunning)
	p.run(p.fleet, "delete", "web", "--yes")
	p.run(p.fleet, "rotate", "url", "--to", "https://localhost:"+p.second, "--key", key, "--timeout", "2m")
}

func TestPlaneWorksBehindNginx(t *testing.T) {
	t.Parallel()
	p, nginx := newProxied(t, "nginx")
	p.startNginx(nginx)
	p.use()
}

func TestPlaneWorksBehindCaddy(t *testing.T) {
	t.Parallel()
	p, caddy := newProxied(t, "caddy")
	head := fmt.Sprintf("localhost:%s, localhost:%s {\nbind 127.0.0.1\ntls %s/cert %[3]s/key\n", p.first, p.second, p.work)
	changes := []string{"fleet.example.org {\n", head}
	modules, err := exec.Command(caddy, "list-modules").Output()
	succeed(t, err)
	if !strings.Contains(string(modules), "tls.ca_pool.source.file") { // as the file's comment says
		changes = append(changes, "tls_trust_pool file", "tls_trusted_ca_certs")
	}

	file := filepath.Join(p.work, "Caddyfile")
	succeed(t, os.WriteFile(file, []byte("{\nadmin off\nauto_https off\nservers {\nprotocols h1 h2\n}\n}\n"+p.configure("Caddyfile", changes...)), 0o600))
	p.background(caddy, "run", "--config", file)
	p.use()
}

func TestURLRotationNamesProxyThatChangesHost(t *testing.T) {
	t.Parallel()
	p, nginx := newProxied(t, "nginx")
	p.startNginx(nginx, "Host $http_host", "Host $host")
	_, said := p.background(p.fleet, "rotate", "url", "--to", "https://localhost:"+p.second, "--key", p.logIn())
	p.until("fleet names the header", func() bool { return strings.Contains(said.String(), "proxy_set_header Host $http_host") })
}

func TestWebLinkHasSecondNameOnlyIfPersonGivesIt(t *testing.T) {
	t.Parallel()
	p, nginx := newProxied(t, "nginx")
	p.startNginx(nginx)
	p.logIn()
	for given, want := range map[string]string{"": p.url, "https://other.example.org": p.url, pagesURL: pagesURL} {
		if said := p.run(p.fleet, "web", "--pages-url", given); !strings.Contains(said, want+wire.PathSignInPage+"?link=") {
			t.Errorf("with --pages-url %q, want a link to %s: %s", given, want, said)
		}
	}
}

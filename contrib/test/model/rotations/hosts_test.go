//go:build integration

package rotations

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/test/bufconn"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	agentclient "fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/gatetoken"
	policy "fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/server"
	"fleet.example/fleet/planed/storemove"
)

const (
	interval = 3 * time.Second
	mtlsPort = "8445"
)

var (
	pacing = policy.Policy{ConfiguredInterval: interval, TestMinInterval: time.Second}
	noLog  = hclog.NewNullLogger()
)

// network leads every host name to the plane. A real socket would keep the simulated clock from advancing.
type network struct {
	mu        sync.Mutex
	listeners map[string]*bufconn.Listener // by port

	// Processes with the same roots and certificate share connections, because handshakes would take most of the time.
	commands planeclient.TransportPool
	agents   map[[2]string]*http.Transport // by roots and client certificate

	firewall func(r *http.Request, isMutual bool) (drop bool) // for agents; can be nil
}

func (n *network) drops(r *http.Request, isMutual bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.firewall != nil && n.firewall(r, isMutual)
}

func (n *network) setFirewall(drop func(r *http.Request, isMutual bool) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.firewall = drop
}

func (n *network) context() context.Context {
	return n.commands.NewContext(dialer.With(context.Background(), n.dial))
}

// agentTransport is the transport of an agent's client. source is nil for a bearer token.
type agentTransport struct {
	network *network
	plane   credential.PlaneConfig
	source  func() *tls.Certificate
}

func (n *network) agentClient(p credential.PlaneConfig, gate *wire.CredentialGate, source func() *tls.Certificate) *agentclient.Client {
	return agentclient.NewWithTransport(agentTransport{n, p, source}, p, gate)
}

func (t agentTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	key := [2]string{t.plane.URL + t.plane.RootsPEM}
	var certificates []tls.Certificate
	if t.source != nil {
		certificates = append(certificates, *t.source())
		key[1] = string(certificates[0].Certificate[0])
	}

	n := t.network
	if n.drops(r, t.source != nil) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}

	n.mu.Lock()
	shared := n.agents[key]
	if shared == nil {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(t.plane.RootsPEM))
		shared = &http.Transport{DialContext: n.dial, TLSClientConfig: planecert.Config(t.plane.URL, t.plane.RootsPEM, roots), MaxIdleConnsPerHost: 8}
		if certificates != nil {
			shared.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificates[0], nil }
		}
		n.agents[key] = shared
	}
	n.mu.Unlock()
	return shared.RoundTrip(r)
}

func (n *network) listen(port string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[string]*bufconn.Listener{}
		n.agents = map[[2]string]*http.Transport{}
	}
	n.listeners[port] = bufconn.Listen(16 << 10)
	return steadyListener{n.listeners[port]}
}

type steadyListener struct{ net.Listener }

func (l steadyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &steadyConn{Conn: conn}, nil
}

// steadyConn times out like a TCP connection, because net/http sets and resets a past deadline after each request.
// bufconn can deliver the timeout of a deadline that was already reset, and crypto/tls treats its error as permanent.
type steadyConn struct {
	net.Conn
	mu       sync.Mutex
	deadline time.Time
}

func (c *steadyConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.Conn.SetReadDeadline(t)
}

func (c *steadyConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
			return n, err
		}
		if !c.rearm() {
			return n, os.ErrDeadlineExceeded
		}
	}
}

// rearm reports whether the deadline has not passed, and then clears the connection's timeout.
func (c *steadyConn) rearm() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.deadline.IsZero() && !time.Now().Before(c.deadline) {
		return false
	}
	return c.Conn.SetReadDeadline(c.deadline) == nil
}

func (n *network) dial(ctx context.Context, _, address string) (net.Conn, error) {
	_, port, _ := net.SplitHostPort(address)
	n.mu.Lock()
	listener := n.listeners[port]
	n.mu.Unlock()
	if listener != nil {
		if conn, err := listener.DialContext(ctx); err == nil {
			return conn, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

// plane is the plane's host.
type plane struct {
	dir, gateFile string
	backup        backup

	server *server.Server
	hup    chan os.Signal
	stop   func() error // nil while the plane is stopped
}

// backup is a copy of the store, and of the files on the plane's host.
type backup struct {
	store, dir, gateDir string
	snapshot            []byte // the store, not marked as a backup
}

// createPlane returns the file with the owner's invitation.
func (w *world) createPlane() string {
	w.plane.dir = w.fresh("plane")
	made, err := datadir.Init(w.t.Context(), datadir.InitOptions{Dir: w.plane.dir, URL: "https://fleet.invalid", Owner: "dana", Now: time.Now()})
	w.check(err)
	w.plane.gateFile = filepath.Join(w.fresh("etc"), "gate")
	w.check(os.Mkdir(filepath.Dir(w.plane.gateFile), 0o700))
	w.check(gatetoken.CreateFile(w.plane.gateFile, 1))
	w.chooseStore()
	w.startPlane()
	return made.InvitationPath
}

// chooseStore moves a store in a file to a new database, if the seed runs on PostgreSQL.
func (w *world) chooseStore() {
	if !w.postgres {
		return
	}
	dsnFile := w.fresh("dsn")
	w.write(dsnFile, []byte(pgtest.NewDatabase(w.t).DSN()))
	_, err := storemove.ToPostgres(w.t.Context(), storemove.Options{DataDir: w.plane.dir, DSNFile: dsnFile, PausePlane: func(context.Context) error { return nil }})
	w.check(err)
}

func (w *world) settings() datadir.PlaneConfig {
	settings, err := datadir.LoadPlaneConfig(w.plane.dir)
	w.check(err)
	return settings
}

func (w *world) rootPEM() string {
	return string(w.read(filepath.Join(w.plane.dir, datadir.FileRootCert)))
}

func (w *world) startPlane() {
	p := &w.plane
	// The plane must not take a simulated month for a jump of its clock.
	w.write(filepath.Join(p.dir, "clock.json"), fmt.Appendf(nil, `{"trusted": %q}`, time.Now().Format(time.RFC3339)))
	public := w.network.listen("443")
	started, err := server.Start(&server.Options{Dir: p.dir, ReplicaName: "a", Plane: w.settings(), GateTokenFile: p.gateFile, Listener: public,
		MTLSListen: ":" + mtlsPort, MTLSListener: w.network.listen(mtlsPort), MTLSURL: w.settings().URL + ":" + mtlsPort, CertificateLifetime: time.Hour,
		Policy: pacing, MaxKeepAliveConns: 100, Version: "1.0.0", Log: noLog})
	if err != nil {
		public.Close()
		w.failf("the plane does not start: %v", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	hup := make(chan os.Signal)
	ended := make(chan error)
	go func() { ended <- started.Run(ctx, hup) }()
	p.server, p.hup = started, hup
	p.stop = func() error {
		cancel()
		return <-ended
	}

	wait(time.Second)
}

func (w *world) stopPlane() {
	if stop := w.plane.stop; stop != nil {
		w.plane.stop = nil
		w.check(stop())
	}
}

func (w *world) reloadPlane() {
	w.tellf("the plane is reloaded")
	w.plane.hup <- syscall.SIGHUP
	wait(time.Second)
}

func (w *world) backUp() {
	w.tellf("the server is backed up")
	synctest.Wait()
	var store bytes.Buffer
	w.check(w.plane.server.Backup(w.t.Context(), &store))
	b := backup{snapshot: store.Bytes(), store: w.fresh("backup"), dir: w.copyDir(w.plane.dir), gateDir: w.copyDir(filepath.Dir(w.plane.gateFile))}
	w.write(b.store, store.Bytes())
	w.check(datadir.MarkFileAsBackup(w.plane.dir, b.store, time.Now()))
	w.plane.backup = b
}

// machine is a legitimate machine.
type machine struct {
	name, id string
	host     *host
	clone    *host // a running copy, or nil
	// snapshot is an earlier copy of the agent's directory, or "". Its credential has the generation snapshotAt.
	snapshot   string
	snapshotAt int64
	newerDisk  string // the directory that a rollback replaced, or ""
	lost       bool   // the report of a restore says that the machine may not return
}

// host runs an agent on a directory.
type host struct {
	dir  string
	loop *checkin.Loop
	stop func() // nil while the host is off
}

func (h *host) isOn() bool { return h != nil && h.stop != nil }

func (h *host) shutDown() {
	if h.isOn() {
		h.stop()
		h.stop = nil
	}
}

func (h *host) checksIn() bool {
	age, ever := h.loop.LastAcceptedAge()
	return ever && age < 2*interval && h.loop.LastResult().OK
}

func (w *world) boot(h *host) {
	if h.isOn() {
		return
	}

	store := credential.Open(credential.Dir(h.dir))
	loop := &checkin.Loop{Credentials: store, Log: noLog,
		BuildBody: func() wire.CheckBody { return wire.CheckBody{HaveMaterialVersions: store.Status().StatementVersions} },
		Dial: func(p credential.PlaneConfig, gate *wire.CredentialGate) (checkin.PlaneClient, error) {
			return w.network.agentClient(p, gate, nil), nil
		},
		MutualTLS: &checkin.MutualTLS{Certs: certificate.Open(credential.Dir(h.dir), store.MachineID),
			Dial: func(p credential.PlaneConfig, gate *wire.CredentialGate, url string, source func() *tls.Certificate) (checkin.MutualTLSClient, error) {
				p.URL = url
				return w.network.agentClient(p, gate, source), nil
			}}}

	loop.Init()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { loop.Run(ctx) })
	h.loop = loop
	h.stop = func() {
		cancel()
		running.Wait()
	}
}

// install does the work of fleet install, which needs SSH.
func (w *world) install(m *machine) {
	w.tellf("%s is installed", m.name)
	m.host.shutDown()
	workstation := w.workstation()
	bearer := secret.New("fm_")
	admitted, err := w.client().Admit(w.network.context(),
		wire.AdmitRequest{MachineName: m.name, InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: bearer.Digest().Hex()})
	w.check(err)

	*m = machine{name: m.name, id: admitted.Machine, host: &host{dir: w.fresh("agent")}}
	w.write(filepath.Join(m.host.dir, credential.SignersFile), artifact.Signers{w.signer}.Format())
	_, err = credential.Open(credential.Dir(m.host.dir)).Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: m.id,
		Generation: admitted.CredentialGeneration, Secret: bearer.Reveal(), GateToken: admitted.GateToken,
		Plane: wire.PlaneEndpoint{URL: workstation.URL(), RootsPEM: workstation.RootsPEM()}}, false)
	w.check(err)
	w.boot(m.host)
}

func removeIfPresent(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

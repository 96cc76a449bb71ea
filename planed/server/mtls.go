package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
)

// authority is the certificate authority of the plane, as last read from its files.
type authority struct {
	dir     string
	current atomic.Pointer[ca.Authority]

	mu           sync.Mutex          // held while load runs; protects the fields below
	extraURLs    []string            // URLs in addition to the one in plane.json
	retiredRoots []*x509.Certificate // roots that are no longer trusted
}

// Current is the authority in use.
func (a *authority) Current() *ca.Authority { return a.current.Load() }

// RetireRoots implements signedconfig.Authority.
func (a *authority) RetireRoots(roots []*x509.Certificate) error {
	a.mu.Lock()
	a.retiredRoots = roots
	a.mu.Unlock()
	return a.reloadFiles()
}

func openAuthority(dir string, p datadir.PlaneConfig) (*authority, error) {
	a := &authority{dir: dir, extraURLs: p.FormerURLs}
	return a, a.reloadFiles()
}

// setCertURLsAndReload sets the URLs that the server certificate must cover.
func (a *authority) setCertURLsAndReload(urls []string) error {
	a.mu.Lock()
	a.extraURLs = urls
	a.mu.Unlock()
	return a.reloadFiles()
}

// reloadFiles reloads the CA files. Certificates issued by the previous intermediate stay valid.
func (a *authority) reloadFiles() error {
	a.mu.Lock()
	defer a.mu.Unlock()

	p, err := datadir.LoadPlaneConfig(a.dir)
	if err != nil {
		return err
	}

	s, err := datadir.LoadAuthority(a.dir, p)
	if err != nil {
		return err
	}

	if previous := a.current.Load(); previous != nil && checkNotExpired(previous.Intermediate, time.Now()) == nil {
		if err := checkNotExpired(s.Intermediate, time.Now()); err != nil {
			return err
		}
	}

	s.ExtraURLs, s.RetiredRoots = a.extraURLs, a.retiredRoots
	if _, err := s.ServerCertificate(); err != nil {
		return err
	}

	a.current.Store(s)
	return nil
}

func (a *authority) ServerCertificate() (*tls.Certificate, error) {
	return a.current.Load().ServerCertificate()
}

func (a *authority) IssueMachineCert(r ca.CertRequest, machine string, now, until time.Time) (string, *x509.Certificate, error) {
	return a.current.Load().IssueMachineCert(r, machine, now, until)
}

func (a *authority) MachineID(c *x509.Certificate, now time.Time) (string, error) {
	return a.current.Load().MachineID(c, now)
}

func (a *authority) TrustBundle() ([]byte, error) { return a.current.Load().TrustBundle() }

var (
	_ certificates  = (*authority)(nil)
	_ api.Authority = (*authority)(nil)
)

// mtlsConfig is the TLS configuration of the listener that requires a machine
// certificate. Each handshake uses the current certificates and trusted roots.
// Sessions are never resumed, because that would skip verifying the client's certificate.
func (s *Server) mtlsConfig() *tls.Config {
	base := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{"http/1.1"},
		SessionTicketsDisabled: true,
		ClientAuth:             tls.RequireAndVerifyClientCert,
		GetCertificate:         s.selectCertificate,
		VerifyConnection: func(st tls.ConnectionState) error {
			if len(st.VerifiedChains) == 0 {
				return errors.New("no verified certificate")
			}
			_, err := s.authority.MachineID(st.VerifiedChains[0][0], time.Now())
			return err
		},
	}

	queue := newHandshakeLimiter(s.guard.maxWeight, s.api.RecordShedConnection)
	base.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if _, err := queue.admit(hello); err != nil {
			return nil, err
		}
		c := base.Clone()
		c.GetConfigForClient = nil
		c.ClientCAs = s.authority.current.Load().RootPool()
		return c, nil
	}

	return base
}

// listenMTLS opens the listener for mutual TLS, if it is enabled.
func (s *Server) listenMTLS() (net.Listener, error) {
	o := s.opts
	if o.MTLSListen == "" {
		// Refuse to start if any machine uses mutual TLS, because such a machine cannot connect without this
		// listener.
		certified, err := s.store.CertificateLifetimes(time.Now(), nil)
		if err != nil {
			return nil, err
		}
		if n := certified.Machines; n > 0 {
			return nil, fault.New(fault.Refused, "mtls_listener_missing", "%d machines use mutual TLS and would be unable to connect without --mtls-listen", n).
				WithHint("start the plane with --mtls-listen ADDR; to stop using mutual TLS, first run fleet rotate --kind bearer for these machines")
		}
		return nil, nil
	}

	if o.MTLSListener != nil {
		return o.MTLSListener, nil
	}

	l, err := s.listenOrReuse(o.MTLSListen, "--mtls-listen")
	if err != nil {
		return nil, err
	}

	if o.MTLSURL == "" {
		_, port, _ := net.SplitHostPort(l.Addr().String())
		o.MTLSURL = "https://" + net.JoinHostPort(wire.URLHostname(o.Plane.URL), port)
	}

	return l, nil
}

// newMTLSServer returns the server for the routes that machines use.
func (s *Server) newMTLSServer(from *http.Server) *http.Server {
	return &http.Server{Handler: s.api.MachineHandler(), MaxHeaderBytes: maxHeaderBytes, ErrorLog: from.ErrorLog, ConnState: s.trackConnState,
		ConnContext: withConnection, Protocols: http1Only(), TLSConfig: s.mtlsConfig()}
}

func (s *Server) selectCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if s.wantsPagesCertificate(hello) {
		return s.pagesCert.ServerCertificate()
	}

	certs := s.certs
	if s.wantsPlaneCACertificate(hello) {
		certs = s.authority
	}

	c, err := certs.ServerCertificate()
	if err != nil {
		err = fmt.Errorf("cannot present a certificate: %w", err)
		s.opts.Log.Error("cannot present a certificate", "error", err.Error())
	}

	return c, err
}

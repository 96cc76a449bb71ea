package server

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/datadir"
)

// A plane pauses while planed migrate moves its store. The Server stops as it does after SIGTERM, but its
// sockets stay open, and a small server answers 503 on them. A new Server then takes the sockets over, so no
// connection is refused.

// ErrPaused is returned by Run after a call to PauseForMigration. The caller of Run must then call RestartAfterMigration.
var ErrPaused = errors.New("the plane is paused")

// PauseForMigration implements admin.Service.
func (s *Server) PauseForMigration(ctx context.Context, dsnFile string) error {
	if dsnFile != "" { // test the connection here: this process may have different access than planed migrate
		db, err := datadir.ConnectMigrationDB(s.opts.Dir, dsnFile)
		if err == nil {
			defer db.Close()
			_, err = db.UpgradeSchemaAndGetStatus(ctx, false)
		}
		if err != nil {
			return fault.New(fault.Refused, wire.CodeConflict, "the running planed cannot use the database: %s", err).
				WithHint("the store was not migrated; put the file with the connection string (including the password) into the data directory, along with any certificates that it names")
		}
	}

	s.pauseOnce.Do(func() { s.serveErr <- ErrPaused })
	return nil
}

// listenOrReuse is like listenTCP, but reuses the socket if it was kept open during a pause.
func (s *Server) listenOrReuse(addr, flag string) (l net.Listener, err error) {
	if kept := s.opts.listenersKeptInPause[addr]; kept != nil {
		l, err = dupListener(kept)
	} else {
		l, err = listenTCP(addr, flag)
	}
	s.listenerByAddr[addr] = l
	return l, err
}

func dupListener(l net.Listener) (net.Listener, error) {
	f, err := l.(*net.TCPListener).File()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return net.FileListener(f)
}

// serveWhilePaused answers all requests with 503 and notifies the systemd watchdog, until s.stopPausedServer is called.
func (s *Server) serveWhilePaused() {
	o := s.opts
	o.Log.Info("pausing for planed migrate")
	o.listenersKeptInPause = map[string]net.Listener{}
	var wg sync.WaitGroup
	var servers []*http.Server
	ctx, cancel := context.WithCancel(context.Background())

	for addr, own := range s.listenerByAddr {
		l, err := dupListener(own)
		if err != nil {
			continue // this socket cannot be kept, so the next Server opens a new one
		}

		config := &tls.Config{MinVersion: tls.VersionTLS13, GetCertificate: s.selectCertificate, GetConfigForClient: s.routeClientHello}
		if addr == o.MTLSListen {
			config = s.mtlsConfig()
		}

		srv := &http.Server{Handler: http.HandlerFunc(handlePaused), MaxHeaderBytes: maxHeaderBytes,
			ErrorLog: s.publicServer.ErrorLog, ConnState: s.trackConnState,
			Protocols: http1Only(), TLSConfig: config}
		o.listenersKeptInPause[addr], servers = l, append(servers, srv)
		wg.Go(func() { srv.ServeTLS(s.guard.wrapListener(l), "", "") })
	}

	wg.Go(func() { s.guard.run(ctx) })
	wg.Go(func() {
		for sleep(ctx, time.Second) {
			daemon.SdNotify(false, daemon.SdNotifyWatchdog)
		}
	})

	s.stopPausedServer = func() {
		drain, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		for _, srv := range servers {
			srv.Shutdown(drain)
			srv.Close()
		}
		cancel()
		wg.Wait()
		o.listenersKeptInPause = nil
	}
}

func handlePaused(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Connection", "close")
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Retry-After", strconv.Itoa(1+rand.N(5)))
	w.WriteHeader(http.StatusServiceUnavailable)
	json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeBusy, Message: "the plane is moving to another store"}})
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// RestartAfterMigration waits until planed migrate has exited and the store can be opened. It returns a new Server, or nil
// if ctx ends first.
func (s *Server) RestartAfterMigration(ctx context.Context) *Server {
	defer s.stopPausedServer()
	o, last := s.opts, ""
	for ctx.Err() == nil {
		unlock, err := datadir.LockMigration(ctx, o.Dir)
		if err != nil {
			sleep(ctx, 50*time.Millisecond)
			continue
		}

		var next *Server
		if o.Plane, err = datadir.LoadPlaneConfig(o.Dir); err == nil {
			next, err = Start(o)
		}

		unlock()
		if err == nil {
			return next
		}
		if err.Error() != last {
			last = err.Error()
			o.Log.Error("cannot continue after planed migrate", "error", last, "hint", fault.Of(err).Hint)
		}
		sleep(ctx, time.Second)
	}

	return nil
}

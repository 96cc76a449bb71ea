//go:build integration

package year

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	depotd "fleet.example/fleet/core/depot/server"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	policy "fleet.example/fleet/planed/machine"
	planed "fleet.example/fleet/planed/server"
)

const (
	planeAddress = "fleet.invalid:443"
	depotAddress = "fleet.invalid:8444"
	planeURL     = "https://fleet.invalid"
)

// server is the host with the plane and the depot.
type server struct {
	planeDir, depotDir string
	pins               invitation.Servers
	backups            []backup // off the host, the latest last

	plane *planed.Server
	stop  func() error // nil while the services are stopped
}

// setUpServer does the work of planed setup, which needs root and systemd. It returns the owner's invitation.
func (w *world) setUpServer(owner string) string {
	s := &server{planeDir: w.newDir("plane"), depotDir: w.newDir("depot")}
	made, err := datadir.Init(w.t.Context(), datadir.InitOptions{Dir: s.planeDir, URL: planeURL, Owner: owner, Now: time.Now()})
	w.check(err)
	s.pins = invitation.Servers{PlaneURL: planeURL, PlaneCAPin: made.Plane.CAPin, DepotURL: "https://" + depotAddress, DepotSecret: secret.New("fd_")}
	w.write(w.dir, "signers", invitation.DepotEntry{SecretDigest: s.pins.DepotSecret.Digest(), ExpiresAt: time.Now().Add(datadir.InvitationLifetime)}.SignersFileLine())
	w.server = s
	w.startServer()
	return s.invitation(secret.FromString(w.read(filepath.Split(made.InvitationPath))))
}

func (s *server) invitation(atPlane secret.Text) string {
	return invitation.Invitation{PlaneSecret: atPlane, Servers: &s.pins}.Format().Reveal() + "\n"
}

func (w *world) startServer() {
	s := w.server
	// In the story the plane has run all the time, so it must not take the pause for a jump of its clock, and keep old records.
	w.write(s.planeDir, "clock.json", fmt.Sprintf(`{"trusted": %q}`, time.Now().Format(time.RFC3339)))
	settings, err := datadir.LoadPlaneConfigWithHint(s.planeDir)
	w.check(err)
	depot, err := depotd.Open(depotd.Config{DataDir: s.depotDir, SignersFile: filepath.Join(w.dir, "signers"), LimitBytes: 1 << 30,
		Log: slog.New(slog.DiscardHandler), Now: time.Now})
	w.check(err)

	s.pins.DepotPin = depot.Pin()
	s.plane, err = planed.Start(&planed.Options{Dir: s.planeDir, Plane: settings, Listener: w.network.listen(planeAddress),
		Policy: policy.Policy{ConfiguredInterval: 30 * time.Second}, MaxKeepAliveConns: 100, Version: programVersion, Log: noLog})
	w.check(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	listener := w.network.listen(depotAddress)
	go func() { ended <- s.plane.Run(ctx, nil) }()
	go func() { ended <- depot.Serve(ctx, listener) }()
	s.stop = func() error {
		defer depot.Close()
		cancel()
		return errors.Join(<-ended, <-ended)
	}
}

func (w *world) stopServer() {
	if stop := w.server.stop; stop != nil {
		w.server.stop = nil
		w.check(stop())
	}
}

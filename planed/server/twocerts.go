package server

import (
	"context"
	"crypto/tls"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/compat"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/signedconfig"
	"fleet.example/fleet/planed/store"
)

// Invariant: --tls-cert takes no certificate away from a machine that has pinned a root of the plane's own CA.
//
// Such a machine names its root in the TLS hello (cahint.ALPNForKeyID). An agent that cannot do so gets the certificate
// that the plane's machines got before.

// wantsPlaneCACertificate reports whether a client needs the certificate of the plane's own CA.
func (s *Server) wantsPlaneCACertificate(hello *tls.ClientHelloInfo) bool {
	if compat.IsAgentWithoutRootHint(hello.SupportedProtos) {
		return s.presentedCerts == datadir.PresentedBoth
	}
	return slices.ContainsFunc(hello.SupportedProtos, s.authority.Current().VerifiableByHintedRoot)
}

// choosePresentedCerts compares the certificates with those of the plane's last run, and warns if machines may lack theirs.
// Call it before openRotationEngines, which gives a new plane its first version of the roots.
func (s *Server) choosePresentedCerts() error {
	o, ctx := s.opts, context.Background()
	last, err := datadir.LastPresentedCertSource(o.Dir)
	if err != nil {
		return err
	}

	hasMachines := s.store.CountMachines() > 0
	presentedOwn := last == datadir.PresentedOwn || last == datadir.PresentedBoth
	switch {
	case o.CertFile == "":
		s.presentedCerts = datadir.PresentedOwn
	case hasMachines && presentedOwn:
		s.presentedCerts = datadir.PresentedBoth
	default:
		s.presentedCerts = datadir.PresentedFile
	}

	if s.presentedCerts == last {
		return nil
	}

	roots, err := s.store.RotationState(ctx, wire.MaterialTrust)
	if err != nil {
		return err
	}

	switch {
	case !hasMachines:
	case s.presentedCerts == datadir.PresentedBoth:
		o.Log.Warn("machines that have pinned the plane's root keep getting its own certificate, and not that of --tls-cert; to move them, run fleet rotate ca --to system")
	case s.presentedCerts == datadir.PresentedFile && roots.CurrentVersion > 0:
		o.Log.Warn("this plane has run without --tls-cert before; if older agents have pinned its root, they cannot connect until you have started the plane once without that flag")
	case s.presentedCerts == datadir.PresentedOwn && last != datadir.PresentedUnknown:
		unsure, err := machinesWhere(ctx, s.store, func(r *machine.Row) bool {
			return !signedconfig.VersionTrustsPlaneRoot(roots, r.MaterialVersion(wire.MaterialTrust))
		})
		if err != nil {
			return err
		}
		if unsure.Count > 0 {
			o.Log.Warn("without --tls-cert, machines that trust the system's roots cannot connect; add the flag again, and move them with fleet rotate ca --to PIN first",
				"not_known_to_have_the_root", unsure.String())
		}
	}

	if err := datadir.RecordPresentedCertSource(o.Dir, s.presentedCerts); err != nil {
		o.Log.Error("cannot record which certificates the plane presents", "error", err.Error()) // a full disk must not prevent the start
	}

	return nil
}

// MachinesBehindOnRoots implements admin.Service.
func (s *Server) MachinesBehindOnRoots(ctx context.Context) (admin.MachineSample, error) {
	return behindOnRoots(ctx, s.store)
}

// MachinesBehindOnRoots implements admin.Maintenance.
func (o OfflineAdmin) MachinesBehindOnRoots(ctx context.Context) (admin.MachineSample, error) {
	return behindOnRoots(ctx, o.Store)
}

func behindOnRoots(ctx context.Context, st store.Store) (admin.MachineSample, error) {
	roots, err := st.RotationState(ctx, wire.MaterialTrust)
	if err != nil || roots.TargetStatement().IsZero() { // without a statement, no machine was sent to another root
		return admin.MachineSample{}, err
	}
	if roots.Running() && signedconfig.VersionTrustsPlaneRoot(roots, roots.TargetVersion()) { // any machine may have just moved to the pending root
		return machinesWhere(ctx, st, func(*machine.Row) bool { return true })
	}
	return machinesWhere(ctx, st, func(r *machine.Row) bool { return r.MaterialVersion(wire.MaterialTrust) != roots.TargetVersion() })
}

func machinesWhere(ctx context.Context, st store.Store, matches func(*machine.Row) bool) (found admin.MachineSample, err error) {
	err = st.EachMachine(ctx, func(r *machine.Row) error {
		if matches(r) {
			found.Add(r.Name)
		}
		return nil
	})
	return found, err
}

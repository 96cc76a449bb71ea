package osservice

import (
	"context"
	"path"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// sdk.Status.AtBoot is false both for a service that an administrator disabled, and for one that cannot start at boot,
// as with plain on a machine without cron. A marker file tells them apart: it exists once AtBoot has been true.

// AlwaysSupportsBoot reports whether a service manager can start services at boot on every machine, and so needs no marker.
func AlwaysSupportsBoot(manager string) bool {
	return manager == "systemd" || manager == "openrc" || manager == "launchd"
}

// bootSupportMarkerPath returns the marker's path within the data directory.
func (s *Service) bootSupportMarkerPath() string {
	return path.Join(agentpath.ServiceDir, s.Manager.Description().Name+".boots")
}

func (s *Service) supportsBoot(ctx context.Context) bool {
	if AlwaysSupportsBoot(s.Manager.Description().Name) {
		return true
	}
	marked, _ := sdk.Exists(ctx, s.Host, path.Join(s.Spec.DataDir, s.bootSupportMarkerPath()))
	if marked && s.Manager.Description().Name == "plain" { // a lost or unreadable crontab is nobody's decision
		r, err := s.Host.Run(ctx, sdk.Command{Argv: []string{"crontab", "-l"}})
		return err == nil && r.Exit == 0
	}
	return marked
}

// MarkBootSupported writes the marker if the service starts at boot. After a failure, the next update tries again.
func (s *Service) MarkBootSupported(ctx context.Context) {
	if s.supportsBoot(ctx) {
		return
	}
	if st, err := s.Manager.Status(ctx, s.Host, s.Spec); err == nil && st.AtBoot {
		s.writeDataFile(ctx, s.bootSupportMarkerPath(), []byte("yes\n"))
	}
}

// DisabledStatus reports whether an administrator turned off the start at boot, and whether the service is also down.
func (s *Service) DisabledStatus(ctx context.Context) (disabled, down bool) {
	st, err := s.Manager.Status(ctx, s.Host, s.Spec)
	isRegistered := err == nil && st.State != sdk.StateAbsent && st.State != sdk.StateUnknown
	// An unproven change may have been interrupted before it enabled the service.
	if !isRegistered || st.AtBoot || s.FilesState.FilesUnproven || !s.supportsBoot(ctx) {
		return false, false
	}
	return true, st.State == sdk.StateStopped || st.State == sdk.StateFailed
}

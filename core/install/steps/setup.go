package steps

import (
	"context"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
)

// Deps holds what the steps need from the program that runs them.
type Deps struct {
	// PlaneURL is the URL of the plane, for hints. It can be empty.
	PlaneURL string
	// ListManagers returns the service-manager plugins for a platform. LaunchManager starts such
	// a plugin, and can be called from several goroutines.
	ListManagers    func(goos, goarch string) plugin.ServiceManagerList
	LaunchManager   func(ctx context.Context, name string) (osservice.ManagerPlugin, error)
	ArtifactSigners artifact.Signers
	// RequiredUptime is how long a new version must run without a restart before its update has succeeded. It can be 0.
	RequiredUptime time.Duration
	// AllowRunningSessions lets a requested update start while sessions run. Orders and workspace scripts still defer it.
	AllowRunningSessions bool
	// OverwriteServiceFiles lets an update replace service files that an administrator edited.
	OverwriteServiceFiles bool
	// OnStep is called after every step. Progressf is called with a message when the install
	// starts to wait for something.
	OnStep    func(wire.InstallStep)
	Progressf func(format string, args ...any)
	// Verbosef prints a detail for -v.
	Verbosef func(format string, args ...any)
	// Warnf prints a warning. It can be nil.
	Warnf func(format string, args ...any)
}

func (d *Deps) warn(format string, args ...any) {
	if d.Warnf != nil {
		d.Warnf("warning: "+format, args...)
	}
}

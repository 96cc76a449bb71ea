package osservice

import (
	"context"
	"errors"
	"io/fs"
	"path"

	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/plugins/sdk"
)

// writeGuard writes the script that the service runs around the agent. A change needs no restart.
func (s *Service) writeGuard(ctx context.Context) error {
	_, err := s.Write(ctx, sdk.File{Path: s.Spec.GuardFile(), Mode: 0o600, Content: crashguard.Script})
	return err
}

// Refresh adds the guard to a registered service whose files do not have it yet. It creates no service file, leaves
// the files of other installations alone, and never stops the agent. Only systemd can read new files without a
// restart; for other managers, `pending` is true if they still use the old ones.
func (s *Service) Refresh(ctx context.Context) (pending bool, err error) {
	if err := s.writeGuard(ctx); err != nil {
		return false, err
	}
	facts, err := s.Host.Facts(ctx)
	if err != nil {
		return false, err
	}
	rendered, err := s.Manager.Render(ctx, facts, s.Spec)
	if err != nil {
		return false, err
	}
	changed := false
	for _, f := range rendered.Files {
		have, _, err := s.Host.ReadFile(ctx, f.Path, sdk.MaxRead)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if !mentions(have, s.Spec.DataDir, "") || mentions(have, s.Spec.DataDir, path.Base(s.Spec.GuardFile())) {
			continue
		}
		if _, err := s.Write(ctx, f); err != nil {
			return false, err
		}
		changed = true
	}
	if changed && s.Manager.Description().Name == Systemd {
		return false, s.Manager.Reload(ctx, s.Host, s.Spec)
	}
	return changed, nil
}

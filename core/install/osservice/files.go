package osservice

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"path"

	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/startcommand"
)

// Render returns the service's files and commands.
func (s *Service) Render(ctx context.Context) (sdk.Rendered, error) {
	facts, err := s.Host.Facts(ctx)
	if err != nil {
		return sdk.Rendered{}, err
	}
	rendered, err := s.Manager.Render(ctx, facts, s.Spec)
	if err == nil {
		rendered.StartArgv = startcommand.Of(ctx, s.Manager, facts, s.Spec, rendered)
	}
	return rendered, err
}

// IsRegisteredAs reports whether a service record describes this service, with the same account, directories and name.
func (s *Service) IsRegisteredAs(rec *wire.ServiceRecord) bool {
	if rec == nil {
		return false
	}
	sameDirs := rec.DataDir == s.Spec.DataDir && rec.RuntimeDir == s.Spec.RuntimeDir
	return sameDirs && rec.Account == s.Spec.User && RecordedServiceName(rec.DataDir, rec) == s.Spec.Name
}

// ReadServiceFile returns the content of a service file, or nil if it is missing.
func ReadServiceFile(ctx context.Context, h sdk.Host, f sdk.File) ([]byte, error) {
	content, _, err := h.ReadFile(ctx, f.Path, sdk.MaxRead)
	if errors.Is(err, sdk.ErrDenied) && f.Owner == "root" {
		if r, rootErr := h.Run(ctx, sdk.Command{Argv: []string{"cat", f.Path}, AsRoot: true, Limit: sdk.MaxRead}); rootErr == nil && r.Exit == 0 {
			return r.Stdout, nil
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

// FilesDiffer reports whether any service file on the machine differs from what the plugin renders.
func (s *Service) FilesDiffer(ctx context.Context) (bool, error) {
	rendered, err := s.Render(ctx)
	if err != nil {
		return false, err
	}
	for _, f := range rendered.Files {
		if have, err := ReadServiceFile(ctx, s.Host, f); err != nil || !bytes.Equal(have, f.Content) {
			return true, err
		}
	}
	return false, nil
}

// writeFiles writes the service files for Register, and returns those that it left alone. The files of a registered
// service change only through a step that can undo the change (see package steps), so there it only adds missing ones.
func (s *Service) writeFiles(ctx context.Context, files []sdk.File, registered bool) (changed bool, kept []string, err error) {
	for _, f := range files {
		if registered || len(s.FilesState.WrittenFiles) > 0 {
			have, err := ReadServiceFile(ctx, s.Host, f)
			if err != nil {
				return changed, kept, err
			}
			differs := len(have) > 0 && !bytes.Equal(have, f.Content)
			if differs && (registered || s.FilesState.IsEdited(f.Path, have)) {
				kept = append(kept, f.Path)
				continue
			}
		}

		wrote, err := s.WriteFile(ctx, f)
		if err != nil { // a disk image can have the right file in a read-only /etc
			if have, _ := ReadServiceFile(ctx, s.Host, f); !bytes.Equal(have, f.Content) {
				return changed, kept, err
			}
		}
		changed = changed || wrote
	}

	return changed, kept, nil
}

// WriteCrashGuard writes the script that the service runs around the agent. A change needs no restart.
func (s *Service) WriteCrashGuard(ctx context.Context) error {
	return s.writeDataFile(ctx, agentpath.CrashGuardFile, crashguard.Script)
}

// WriteRecord writes the service record.
func (s *Service) WriteRecord(ctx context.Context, rec wire.ServiceRecord) error {
	b, err := json.MarshalIndent(rec, "", "  ")
	if err != nil {
		return err
	}
	return s.writeDataFile(ctx, agentpath.ServiceFile, append(b, '\n'))
}

func (s *Service) writeDataFile(ctx context.Context, name string, content []byte) error {
	_, err := s.WriteFile(ctx, sdk.File{Path: path.Join(s.Spec.DataDir, name), Mode: 0o600, Content: content})
	return err
}

// FileHashes returns the entries for servicestate.State.WrittenFiles.
func FileHashes(files []sdk.File) (all []servicestate.FileHash) {
	for _, f := range files {
		all = append(all, servicestate.HashFile(f.Path, f.Content))
	}
	return all
}

// ReadState reads what fleet recorded about the service files in a data directory.
func ReadState(ctx context.Context, h sdk.Host, dataDir string) (servicestate.State, error) {
	b, _, err := h.ReadFile(ctx, path.Join(dataDir, servicestate.File), servicestate.MaxSize)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return servicestate.Parse(b), err
}

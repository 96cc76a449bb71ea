package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/backup"
)

// maxHostFile has room for the program of --notify, in bytes.
const maxHostFile = 128 << 20

// hostFile describes a file with settings, or one that an option of the plane names. Its content is in the backup, below hostPart.
type hostFile struct {
	Path string      `json:"path"`
	Mode fs.FileMode `json:"mode"`
	// ForPlane is true if the plane reads the file. The other two say what belongs to the plane's account.
	ForPlane           bool `json:"for_plane,omitempty"`
	FileOfPlaneAccount bool `json:"of_plane,omitempty"`
	DirOfPlaneAccount  bool `json:"dir_of_plane,omitempty"`
	// PathChosenByPlane is true if that account can have chosen the path. Root then does not write there.
	PathChosenByPlane bool `json:"chosen_by_plane,omitempty"`
}

// settingsFiles returns the paths of the files that only root chooses. Some may not exist.
func settingsFiles(ctx context.Context) []string {
	paths := []string{depotSettingsFile, depotSignersFile}
	for _, name := range []string{"planed.service", "depotd.service", backupService, string(backupTimer), string(backupTrigger)} {
		dropIns, _ := filepath.Glob("/etc/systemd/system/" + name + ".d/*.conf") // the pattern is valid
		paths = slices.Concat(paths, dropIns, []string{"/etc/systemd/system/" + name})
	}
	paths = slices.Concat(paths, planeUnit.environmentFiles(ctx), depotUnit.environmentFiles(ctx))
	slices.Sort(paths)
	return slices.Compact(paths)
}

// readAs reads a file with an account's rights, or root's if that is nil. The plane's account can have chosen the path.
func readAs(ctx context.Context, account *syscall.Credential, path string) (content []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	err = runAndRead(commandAs(ctx, account, "cat", "--", path), func(r io.Reader) (err error) {
		content, err = io.ReadAll(io.LimitReader(r, maxHostFile+1))
		if len(content) > maxHostFile {
			return fmt.Errorf("%s is too large (limit %d MiB)", path, maxHostFile>>20)
		}
		return err
	})
	return content, err
}

// saveHostFiles adds the regular files among the paths. "plane" is the account of the plane if it reads them, and otherwise nil.
func saveHostFiles(ctx context.Context, w *backup.Writer, paths []string, plane *syscall.Credential) (saved []hostFile, _ error) {
	isOfPlane := func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && plane != nil && ownerOf(info).Uid == plane.Uid
	}

	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() || strings.HasPrefix(path, "/run/") {
			continue
		}

		content, err := readAs(ctx, plane, path)
		if err != nil {
			return nil, err
		}

		if err := w.Add(hostPart+path, content); err != nil {
			return nil, err
		}

		saved = append(saved, hostFile{Path: path, Mode: effectiveMode(path, info.Mode().Perm()), ForPlane: plane != nil,
			FileOfPlaneAccount: isOfPlane(path), DirOfPlaneAccount: isOfPlane(filepath.Dir(path))})
	}

	return saved, nil
}

// anyPathComponent reports whether a file, or a directory above it, exists and matches. It also looks where links lead.
func anyPathComponent(path string, matches func(os.FileInfo) bool) bool {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil && matches(info) {
			return true
		}
		if target, err := filepath.EvalSymlinks(path); err == nil && target != path && anyPathComponent(target, matches) {
			return true
		}
	}
	return false
}

// isControlledOnlyByRoot reports whether no other account can change what a path leads to.
func isControlledOnlyByRoot(path string) bool {
	return !anyPathComponent(path, func(info os.FileInfo) bool {
		owner := ownerOf(info)
		otherGroupCanWrite := info.Mode()&0o020 != 0 && owner.Gid != 0
		return owner.Uid != 0 || info.Mode()&0o002 != 0 || otherGroupCanWrite
	})
}

// effectiveMode gives a file the protection of its directories, which a restore creates for everybody.
func effectiveMode(path string, mode fs.FileMode) fs.FileMode {
	if anyPathComponent(path, func(info os.FileInfo) bool { return info.IsDir() && info.Mode()&0o001 == 0 }) {
		return mode &^ 0o007
	}
	return mode
}

// restoreSettings comes before restoreOptionFiles, because a setting can name the plane's account.
func (r *restoration) restoreSettings(ctx context.Context) error {
	var moved []string // the old host can have had the package, and this one the archive
	for u, old := range r.manifest.ProgramPaths {
		if !exists(old) {
			moved = append(moved, "ExecStart="+old, "ExecStart="+u.programPath(ctx))
		}
	}

	err := r.restoreMissingHostFiles(false, func(f hostFile, content []byte) error {
		return writePublicFile(f.Path, []byte(strings.NewReplacer(moved...).Replace(string(content))), f.Mode.Perm())
	})
	if err != nil {
		return err
	}

	return reloadUnits(ctx)
}

func (r *restoration) restoreOptionFiles(ctx context.Context) error {
	account, err := r.makePlaneDir(ctx)
	if err != nil {
		return err
	}
	return r.restoreMissingHostFiles(true, func(f hostFile, content []byte) error { return f.install(ctx, content, account) })
}

// restoreMissingHostFiles skips a file that the host has, because that is newer, or a person's correction after a first attempt.
func (r *restoration) restoreMissingHostFiles(forPlane bool, place func(hostFile, []byte) error) error {
	for _, f := range r.manifest.HostFiles {
		if f.ForPlane != forPlane {
			continue
		}

		content, err := r.archive.ReadFile(hostPart+f.Path, maxHostFile)
		if err != nil {
			return err
		}

		if exists(f.Path) {
			r.ReportStep("options", "kept this host's %s", f.Path)
			continue
		}

		if err := place(f, content); err != nil {
			return fault.Of(fmt.Errorf("cannot restore %s: %w", f.Path, err)).
				WithHint("if the plane needs that file, extract it with --unpack, copy it into place, and run this command again")
		}
		r.ReportStep("options", "restored %s", f.Path)
	}

	return nil
}

// install gives the file its name only after its owner. It gets the plane's group, because this host may lack its former one.
func (f hostFile) install(ctx context.Context, content []byte, plane *syscall.Credential) error {
	dir := filepath.Dir(f.Path)
	if f.DirOfPlaneAccount && !f.PathChosenByPlane {
		if err := makePrivateDirFor(plane, dir); err != nil {
			return err
		}
	}

	if f.PathChosenByPlane || !isControlledOnlyByRoot(dir) {
		const write = `umask 077; mkdir -p "$1"; cat >"$2.new"; chmod "$3" "$2.new"; sync "$2.new"; mv "$2.new" "$2"; sync "$1"`
		cmd := commandAs(ctx, plane, "sh", "-ec", write, "sh", dir, f.Path, fmt.Sprintf("%o", f.Mode.Perm()))
		cmd.Stdin = bytes.NewReader(content)
		_, err := commandOutput(cmd)
		return err
	}

	if err := makeDir(dir); err != nil {
		return err
	}

	file, err := durable.CreateTemp(dir, filepath.Base(f.Path))
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())

	uid := 0
	if f.FileOfPlaneAccount {
		uid = int(plane.Uid)
	}

	_, err = file.Write(content)
	if err := errors.Join(err, file.Chown(uid, int(plane.Gid)), file.Chmod(f.Mode.Perm()&^0o022), file.Sync(), file.Close()); err != nil {
		return err
	}

	return durable.Rename(file.Name(), f.Path)
}

// makePrivateDirFor creates a private directory of an account, unless it exists, or another account than root could redirect it.
func makePrivateDirFor(account *syscall.Credential, dir string) error {
	if exists(dir) || !isControlledOnlyByRoot(dir) {
		return nil
	}
	if err := makeDir(filepath.Dir(dir)); err != nil {
		return err
	}

	made, err := os.MkdirTemp(filepath.Dir(dir), ".fleet-")
	if err != nil {
		return err
	}

	if err := os.Lchown(made, int(account.Uid), int(account.Gid)); err != nil {
		return err
	}

	return durable.Rename(made, dir)
}

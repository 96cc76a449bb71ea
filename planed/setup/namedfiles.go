package setup

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// backupFilePaths has the paths of the host's files for a backup, by the account that reads them. No path appears twice.
type backupFilePaths struct{ readByRoot, readByPlane, omitted []string }

func (p *backupFilePaths) addIfUnlisted(list *[]string, path string) {
	if !slices.Contains(slices.Concat(p.readByRoot, p.readByPlane, p.omitted), path) {
		*list = append(*list, path)
	}
}

// chooseFilesToBackUp finds the files that the units name in flags, variables and credentials. Root reads no file that another
// account could redirect.
func chooseFilesToBackUp(ctx context.Context, options planeOptions, plane *syscall.Credential) (*backupFilePaths, error) {
	c := &backupFilePaths{}
	for _, path := range settingsFiles(ctx) {
		if strings.HasPrefix(path, "/run/") && exists(path) {
			c.addIfUnlisted(&c.omitted, path)
		} else {
			c.readByRoot = append(c.readByRoot, path)
		}
	}

	for _, path := range options.referencedFiles() {
		switch {
		case isSystemdCredentialPath(path):
		case strings.HasPrefix(path, "/run/") && exists(path):
			c.addIfUnlisted(&c.omitted, path)
		default:
			c.addIfUnlisted(&c.readByPlane, path)
		}
	}

	others := options.filesInVariables()
	for _, u := range []unit{planeUnit, depotUnit} {
		text, err := u.textWithDropIns(ctx)
		if err != nil {
			return nil, err
		}

		for _, path := range systemdCredentialSources(text, "LoadCredentialEncrypted", "/etc/credstore.encrypted") {
			c.addIfUnlisted(&c.omitted, path) // only this host can decrypt it
		}

		for _, path := range systemdCredentialSources(text, "LoadCredential", "/etc/credstore") {
			if isSmallPersistentFile(path) && isControlledOnlyByRoot(path) && !slices.Contains(others, path) {
				c.addIfUnlisted(&c.readByRoot, path)
			} else {
				others = append(others, path)
			}
		}
	}

	for _, path := range others {
		if isSmallPersistentFile(path) && commandAs(ctx, plane, "test", "-r", path).Run() == nil {
			c.addIfUnlisted(&c.readByPlane, path)
		} else {
			c.addIfUnlisted(&c.omitted, path)
		}
	}

	return c, nil
}

// isSystemdCredentialPath reports whether a path is systemd's copy of a credential. The backup has the source.
func isSystemdCredentialPath(path string) bool { return strings.HasPrefix(path, "/run/credentials/") }

// isSmallPersistentFile is false below /run, where a restored file would not survive a boot.
func isSmallPersistentFile(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	return info.Size() <= maxFileSize && !strings.HasPrefix(path, "/run/")
}

// filesInVariables returns the files that variables name for other programs than planed, such as NOTIFY_NETRC.
func (o planeOptions) filesInVariables() (paths []string) {
	for _, variable := range o.environment() {
		name, path, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "PLANED_") || !filepath.IsAbs(path) || isSystemdCredentialPath(path) {
			continue
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			paths = append(paths, filepath.Clean(path))
		}
	}
	return paths
}

// systemdCredentialSources returns the paths in the lines KEY=ID[:PATH] of a unit. A relative path is below "dir". See
// systemd.exec(5).
func systemdCredentialSources(unitText, key, dir string) (paths []string) {
	for line := range strings.Lines(unitText) {
		name, value, _ := strings.Cut(line, "=")
		id, path, _ := strings.Cut(strings.TrimSpace(value), ":")
		switch {
		case strings.TrimSpace(name) != key:
		case id == "":
			paths = nil
		case filepath.IsAbs(path):
			paths = append(paths, filepath.Clean(path))
		default:
			paths = append(paths, filepath.Join(dir, cmp.Or(path, id)))
		}
	}

	return paths
}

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

// chosenFiles has the paths of the host's files for a backup, by the account that reads them. No path appears twice.
type chosenFiles struct{ readByRoot, readByPlane, missing []string }

func (c *chosenFiles) add(list *[]string, path string) {
	if !slices.Contains(slices.Concat(c.readByRoot, c.readByPlane, c.missing), path) {
		*list = append(*list, path)
	}
}

// chooseHostFiles finds the files that the units name in flags, variables and credentials. Root reads no file that another
// account could redirect.
func chooseHostFiles(ctx context.Context, options planeOptions, plane *syscall.Credential) (*chosenFiles, error) {
	c := &chosenFiles{}
	for _, path := range settingsFiles(ctx) {
		if strings.HasPrefix(path, "/run/") && exists(path) {
			c.add(&c.missing, path)
		} else {
			c.readByRoot = append(c.readByRoot, path)
		}
	}

	for _, path := range options.referencedFiles() {
		switch {
		case isLoadedCredential(path):
		case strings.HasPrefix(path, "/run/") && exists(path):
			c.add(&c.missing, path)
		default:
			c.add(&c.readByPlane, path)
		}
	}

	others := options.filesInVariables()
	for _, u := range []unit{planeUnit, depotUnit} {
		text, err := u.fileText(ctx)
		if err != nil {
			return nil, err
		}

		for _, path := range credentialSources(text, "LoadCredentialEncrypted", "/etc/credstore.encrypted") {
			c.add(&c.missing, path) // only this host can decrypt it
		}

		for _, path := range credentialSources(text, "LoadCredential", "/etc/credstore") {
			if isSmallFile(path) && isControlledOnlyByRoot(path) && !slices.Contains(others, path) {
				c.add(&c.readByRoot, path)
			} else {
				others = append(others, path)
			}
		}
	}

	for _, path := range others {
		if isSmallFile(path) && commandAs(ctx, plane, "test", "-r", path).Run() == nil {
			c.add(&c.readByPlane, path)
		} else {
			c.add(&c.missing, path)
		}
	}

	return c, nil
}

// isLoadedCredential reports whether a path is systemd's copy of a credential. The backup has the source.
func isLoadedCredential(path string) bool { return strings.HasPrefix(path, "/run/credentials/") }

// isSmallFile is false below /run, where a restored file would not survive a boot.
func isSmallFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() <= maxFileSize && !strings.HasPrefix(path, "/run/")
}

// filesInVariables returns the files that variables name for other programs than planed, such as NOTIFY_NETRC.
func (o planeOptions) filesInVariables() (paths []string) {
	for _, variable := range o.environment() {
		name, path, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "PLANED_") || !filepath.IsAbs(path) || isLoadedCredential(path) {
			continue
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			paths = append(paths, filepath.Clean(path))
		}
	}
	return paths
}

// credentialSources returns the paths in the lines KEY=ID[:PATH] of a unit. A relative path is below "dir". See systemd.exec(5).
func credentialSources(unitText, key, dir string) (paths []string) {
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

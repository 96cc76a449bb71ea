package teamdir

import (
	"bytes"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
)

// Older command lines must refuse an upgraded team, while older machines must follow its lists. The lists therefore keep
// their form, and only their files differ: the signature has another first line, so an older fleet finds no list in the
// directory. It then prints the file's name, which says why.
const (
	fencedSuffix    = ".needs-a-newer-fleet"
	fencedSignature = "-----BEGIN SSH SIGNATURE OF AN UPGRADED TEAM-----\n"
)

// fencedName returns the name that a file has in the directory of an upgraded team.
func fencedName(name string) string {
	if filepath.Dir(name) != ListsDir {
		return name
	}
	return name + fencedSuffix
}

// fenced returns the name and the content that a file has in the directory of an upgraded team.
func fenced(name string, f teamlist.File) (string, []byte) {
	if filepath.Dir(name) == ListsDir {
		f = bytes.Replace(f, []byte(signatureBegins), []byte(fencedSignature), 1)
	}
	return fencedName(name), f
}

// unfenced undoes what fenced does to the content.
func unfenced(content []byte) teamlist.File {
	if !bytes.Contains(content, []byte(fencedSignature)) {
		return content
	}
	return bytes.Replace(content, []byte(fencedSignature), []byte(signatureBegins), 1)
}

// Fence hides the lists from before an upgrade from older command lines. It can be repeated.
func Fence(dir string) error {
	found, err := names(dir, ListsDir)
	for _, name := range found {
		if !isListName(name) || strings.HasSuffix(name, fencedSuffix) {
			continue
		}
		name = filepath.Join(ListsDir, name)
		f, err := readFile(dir, name, teamlist.MaxFile)
		if err != nil {
			continue // no fleet reads it
		}
		if err := (target{dir: dir, upgraded: true}).write(name, f); err != nil {
			return err
		}
		if err := durable.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return err
}

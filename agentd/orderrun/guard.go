package orderrun

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The files of a limited key must not change how its scripts run (see wire.Order.GuardFiles). The scripts are outside the
// directory of the files, but start in it, so nothing may be found there that a script has not asked for by name.

// searchPathVariables are the variables that tell a shell, the dynamic linker or an interpreter where to find code.
var searchPathVariables = []string{"PATH", "BASH_ENV", "ENV", "ZDOTDIR", "FPATH", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "PYTHONPATH",
	"PYTHONHOME", "PERL5LIB", "PERLLIB", "RUBYLIB", "NODE_PATH"}

// dropRelativeSearchPaths removes the elements of searchPathVariables that depend on the working directory. An empty one does.
func dropRelativeSearchPaths() {
	for _, name := range searchPathVariables {
		kept := slices.DeleteFunc(filepath.SplitList(os.Getenv(name)), func(dir string) bool { return !filepath.IsAbs(dir) })
		switch {
		case len(kept) > 0:
			os.Setenv(name, strings.Join(kept, ":"))
		case name == "PATH": // the default of some shells has the working directory
			os.Setenv(name, "/usr/bin:/bin")
		default:
			os.Unsetenv(name)
		}
	}
}

// checkLimitedKeyFiles returns an error if the directory has something that a limited key may not bring.
func checkLimitedKeyFiles(dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		name := path[len(dir)+1:]
		if e.Type()&fs.ModeSymlink != 0 && symlinkMayEscapeRoot(root, name) {
			return fmt.Errorf("a limited key may not send the link %q, which points outside the order's files", name)
		}
		if name == e.Name() && isLoadedByInterpreters(root, name) {
			return fmt.Errorf("a limited key may not send %q, which an interpreter could load from the working directory; move it to a subdirectory", name)
		}
		return nil
	})
}

// symlinkMayEscapeRoot reports whether a symlink leaves the root, or can do so once a script creates the missing path.
func symlinkMayEscapeRoot(root *os.Root, symlink string) bool {
	_, err := root.Stat(symlink)
	if !errors.Is(err, fs.ErrNotExist) {
		return err != nil
	}
	target, err := root.Readlink(symlink)
	return err != nil || slices.Contains(strings.Split(target, "/"), "..")
}

// isLoadedByInterpreters reports whether a name in the working directory counts as settings, or as a module of python -m, python -c
// or node -e.
func isLoadedByInterpreters(root *os.Root, name string) bool {
	isModule := func(name string) bool {
		return slices.Contains([]string{".py", ".pyc", ".so"}, strings.ToLower(filepath.Ext(name)))
	}
	if strings.HasPrefix(name, ".") || isModule(name) || strings.EqualFold(name, "node_modules") {
		return true
	}
	inside, _ := fs.ReadDir(root.FS(), name) // a file has no entries
	return slices.ContainsFunc(inside, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), "__") && isModule(e.Name()) })
}

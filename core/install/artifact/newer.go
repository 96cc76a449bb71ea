package artifact

import (
	"cmp"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
)

// versionPattern matches MAJOR.MINOR.PATCH, optionally followed by a pre-release or by the commit count that `git
// describe` appends. Build metadata after a plus sign is ignored in comparisons. The expression is compiled on
// first use, because compiling it at startup would noticeably delay fleet-host.
var versionPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^v?(\d{1,9})\.(\d{1,9})\.(\d{1,9})(?:-(\d{1,9})-g[0-9a-f]+|-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]*)?$`)
})

// IsNewerVersion reports whether version a is newer than version b. It returns false if the versions cannot be compared. In
// that case, fleet updates only on request.
func IsNewerVersion(a, b string) bool {
	x, y := versionPattern().FindStringSubmatch(strings.TrimSuffix(a, "-dirty")), versionPattern().FindStringSubmatch(strings.TrimSuffix(b, "-dirty"))
	if x == nil || y == nil {
		return false
	}

	for i := 1; i <= 3; i++ {
		if c := compareNumbers(x[i], y[i]); c != 0 {
			return c > 0
		}
	}

	// The order is: pre-release, release, commits after the release.
	if c := suffixRank(x) - suffixRank(y); c != 0 {
		return c > 0
	}
	if x[4] != "" {
		return compareNumbers(x[4], y[4]) > 0
	}

	return comparePrerelease(x[5], y[5]) > 0
}

func suffixRank(v []string) int {
	switch {
	case v[4] != "":
		return 2
	case v[5] != "":
		return 0
	}
	return 1
}

func compareNumbers(a, b string) int {
	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(len(a)-len(b), strings.Compare(a, b))
}

// comparePrerelease compares pre-releases by the rules of Semantic Versioning 2.0.0, item 11.
func comparePrerelease(a, b string) int {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := 0; i < len(x) && i < len(y); i++ {
		c := strings.Compare(x[i], y[i])
		switch numX, numY := isNumber(x[i]), isNumber(y[i]); {
		case numX && numY:
			c = compareNumbers(x[i], y[i])
		case numX:
			c = -1
		case numY:
			c = 1
		}

		if c != 0 {
			return c
		}
	}

	return len(x) - len(y)
}

func isNumber(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// HasNewerVersion reports whether the directories contain an artifact, for any platform, that is newer than the given version.
// It does not verify signatures. If it returns false, there is no update, and fleet does not have to ask the machine
// for its version.
func HasNewerVersion(dirs []string, version string) bool {
	for _, p := range platforms {
		goos, goarch, _ := strings.Cut(p, "/")
		if FindNewerVersion(dirs, goos, goarch, version) != "" {
			return true
		}
	}
	return false
}

// FindNewerVersion returns the first version for a platform in the directories that is newer than the given version, or "". It does
// not verify signatures.
func FindNewerVersion(dirs []string, goos, goarch, version string) string {
	for _, dir := range dirs {
		b, err := ReadFileLimited(filepath.Join(dir, BaseName(goos, goarch)+".json"), maxManifest)
		if err != nil {
			continue
		}
		if m, err := ParseManifest(b); err == nil && IsNewerVersion(m.Version, version) {
			return m.Version
		}
	}
	return ""
}

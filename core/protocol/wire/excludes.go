package wire

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Excludes has the patterns of --exclude.
type Excludes []string

// Check returns an error unless Match gives every pattern the meaning that it has in rsync.
func (e Excludes) Check() error {
	if len(e) > 256 {
		return fmt.Errorf("too many patterns for --exclude: %d (limit 256)", len(e))
	}
	for _, pattern := range e {
		if strings.Trim(pattern, "/") == "" || len(pattern) > 1024 || strings.Contains(pattern, "**") || strings.ContainsAny(pattern, `[\`) {
			return fmt.Errorf(`--exclude %.100q: a pattern is a name or path with * and ?; it cannot contain **, [ or \`, pattern)
		}
	}
	return nil
}

// Match reports whether a file is excluded. Its name starts with the source's base name. A pattern matches the end of the name,
// or all of it if it starts with a slash. One that ends with a slash matches only directories.
func (e Excludes) Match(name string, isDir bool) bool {
	return slices.ContainsFunc(e, func(pattern string) bool {
		pattern, needsDir := strings.CutSuffix(pattern, "/")
		pattern, isAnchored := strings.CutPrefix(pattern, "/")
		end := name
		for !isAnchored && strings.Count(end, "/") > strings.Count(pattern, "/") {
			_, end, _ = strings.Cut(end, "/")
		}
		matches, _ := path.Match(pattern, end)
		return matches && (isDir || !needsDir)
	})
}

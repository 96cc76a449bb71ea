// Package exclude judges the patterns of --exclude before anything is copied, because a pattern that matches nothing lets a
// secret travel in silence.
//
// It looks only at the form of patterns and paths. It must not read a file or ask a machine, so that a command that passes
// today also passes tomorrow.
package exclude

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// These values of Source.Name stand for sources that are not copied under a known name.
const (
	// Contents means that patterns see the names below the source, as for dir/. in fleet cp.
	Contents = "."
	// AnyName means that only the machine knows the name, as for --fetch with a dot.
	AnyName = "*"
	// NoName means that patterns cannot rely on a name, as for a home directory in fleet cp.
	NoName = ""
)

// Source is a path that is copied or fetched.
type Source struct {
	Name  string   // what wire.Excludes.Match sees first
	Paths []string // as typed, and in full if that is known

	likelyName string // with AnyName, the name unless a symbolic link leads elsewhere; "" if the directory is unknown
}

// Check returns a usage error for a pattern that is malformed, can match nothing, or begins with a source's path. Its hint has
// the pattern that was probably meant.
func Check(patterns []string, sources []Source) error {
	if err := wire.Excludes(patterns).Check(); err != nil {
		return fault.Usagef("%w", err)
	}

	for _, text := range patterns {
		if problem, meant := judge(parse(text), sources); problem != "" {
			return refusal(text, problem, meant)
		}
	}
	return nil
}

func refusal(text, problem string, meant pattern) error {
	err := fault.Usagef("--exclude %s %s", printable.ShellCommand(text), problem)
	if len(meant.elements) == 0 {
		return err.WithHint("name a file or a directory inside the source")
	}
	return err.WithHint("use --exclude %s", printable.ShellCommand(meant.String()))
}

// judge returns what is wrong with a pattern, or "".
func judge(p pattern, sources []Source) (problem string, meant pattern) {
	for _, source := range sources {
		if rest, found := source.cutPath(p); found {
			return "begins with the source's path, but patterns see only its last name", source.anchor(rest)
		}
	}

	isAnchorable := func(source Source) bool { return source.canAnchor(p) }
	switch {
	case p.isAnchored && !slices.ContainsFunc(sources, isAnchorable):
		return "can match nothing, because a leading slash comes before the source's own name", placeBelow(sources, p)
	case p.startsWithDot:
		return "can match nothing, because no name starts with ./", placeBelow(sources, p)
	case p.isUnclean:
		return "can match nothing, because no name contains //, /./ or /../", p
	}
	return "", p
}

// placeBelow returns the pattern for a path that was written relative to a source, or to some directory above it.
func placeBelow(sources []Source, p pattern) pattern {
	for _, source := range sources {
		for _, typed := range source.Paths {
			if dirs := parse(typed).elements; p.continues(dirs, matches) {
				return source.anchor(p.from(len(dirs)))
			}
		}
		if i := slices.Index(p.elements, source.Name); i >= 0 {
			return source.anchor(p.from(i + 1))
		}
	}

	if len(sources) == 1 && !sources[0].mayHaveLinkedName(p) {
		return sources[0].anchor(p)
	}
	p.isAnchored = false
	return p
}

// mayHaveLinkedName reports whether a pattern may begin with the name to which a symbolic link leads the source. Without its
// anchor, the pattern then covers both readings.
func (s Source) mayHaveLinkedName(p pattern) bool {
	return s.likelyName != "" && p.isAnchored && len(p.elements) > 1
}

// cutPath returns what follows the source's path in a pattern, unless the pattern is right to begin with it.
func (s Source) cutPath(p pattern) (rest pattern, found bool) {
	for _, typed := range s.Paths {
		own := parse(typed)
		isOnlyName := len(own.elements) == 1 && own.elements[0] == cmp.Or(s.likelyName, s.Name)
		isBelowSource := s.Name == Contents && p.isAnchored != own.isAnchored // as with app/. and /app/cache
		if !isOnlyName && !isBelowSource && p.continues(own.elements, isSame) {
			return p.from(len(own.elements)), true
		}
	}
	return p, false
}

// canAnchor reports whether an anchored pattern can match the source or something below it.
func (s Source) canAnchor(p pattern) bool {
	switch {
	case len(p.elements) == 0, s.Name == NoName:
		return false
	case s.Name == Contents:
		return true
	case s.likelyName != "":
		return matches(p.elements[0], s.likelyName)
	case s.Name == AnyName:
		return len(p.elements) > 1
	}
	return matches(p.elements[0], s.Name)
}

// anchor returns the pattern for a path directly below the source.
func (s Source) anchor(below pattern) pattern {
	below.isAnchored = s.Name != NoName
	if s.Name != NoName && s.Name != Contents {
		name := strings.NewReplacer("[", "?", `\`, "?").Replace(s.Name) // a pattern cannot contain these
		below.elements = slices.Concat([]string{name}, below.elements)
	}
	return below
}

// pattern is a pattern or a path, without its empty and dot elements.
type pattern struct {
	elements                 []string
	isAnchored, needsDir     bool
	isUnclean, startsWithDot bool // of the text
}

func parse(text string) pattern {
	var p pattern
	text, p.needsDir = strings.CutSuffix(text, "/")
	text, p.isAnchored = strings.CutPrefix(text, "/")
	p.startsWithDot = strings.HasPrefix(text, "./")

	for element := range strings.SplitSeq(text, "/") {
		switch element {
		case "", ".":
			p.isUnclean = true
		case "..":
			p.isUnclean = true
			p.elements = p.elements[:max(len(p.elements)-1, 0)]
		default:
			p.elements = append(p.elements, element)
		}
	}
	return p
}

func (p pattern) String() string {
	text := strings.Join(p.elements, "/")
	if p.isAnchored {
		text = "/" + text
	}
	if p.needsDir {
		text += "/"
	}
	return text
}

func (p pattern) from(element int) pattern {
	p.elements = p.elements[element:]
	return p
}

// continues reports whether the pattern names something below these directories.
func (p pattern) continues(dirs []string, fits func(element, dir string) bool) bool {
	if len(dirs) == 0 || len(p.elements) <= len(dirs) {
		return false
	}
	return slices.EqualFunc(p.elements[:len(dirs)], dirs, fits)
}

func isSame(element, name string) bool { return element == name }

func matches(element, name string) bool {
	isMatch, _ := path.Match(element, name) // wire.Excludes.Check has refused a malformed pattern
	return isMatch
}

// Fetched describes a path of --fetch, for an order with this working directory, which can be empty.
func Fetched(fetchPath, dir string) Source {
	source := Source{Name: path.Base(path.Clean(fetchPath)), Paths: []string{fetchPath}}
	if source.Name == "." || source.Name == ".." {
		source.Name = AnyName
	}
	if path.IsAbs(dir) && !path.IsAbs(fetchPath) {
		whole := path.Join(dir, fetchPath)
		source.Paths = append(source.Paths, whole)
		if source.Name == AnyName {
			source.likelyName = path.Base(whole)
		}
	}
	return source
}

// Copied describes a source of fleet cp. `whole` is its full path if it is on the workstation, and otherwise "".
func Copied(name, typed, whole string) Source {
	source := Source{Name: name, Paths: []string{typed}}
	// A project in /app often has a directory app, which /app/secrets then rightly names.
	isAmbiguous := name == Contents && path.Dir(whole) == "/"
	if whole != "" && !isAmbiguous {
		source.Paths = append(source.Paths, whole)
	}
	return source
}

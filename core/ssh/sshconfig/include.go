package sshconfig

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

const (
	whitespace = " \t\r\f"
	wildcards  = "*?["
)

var quoteStripper = strings.NewReplacer(`"`, "", `'`, "", `\`, "")

// hashLineDependencies scans one configuration line for references to files and variables, and adds them to the cache key. It
// strips quotes and backslashes before looking for keywords and variables. This may disable caching for a
// harmless line, but it never misses an Include, a program or a variable.
func (c *cacheInputs) hashLineDependencies(line string, in lineSource, f *configFile) error {
	bare := strings.TrimLeft(quoteStripper.Replace(line), whitespace+"=")
	if bare == "" || bare[0] == '#' {
		return nil
	}

	c.hashReferencedEnvVars(bare)
	lower := strings.ToLower(bare)
	switch {
	case strings.HasPrefix(lower, "identityfile"), strings.HasPrefix(lower, "certificatefile"):
		return nil // ssh -G prints these names unexpanded, so home directories do not affect the answer
	case refersToOtherUserHome(bare):
		return notCacheableError("the configuration refers to the home directory of another account")
	case strings.HasPrefix(lower, "match"):
		words, ok := splitArguments(line, "match")
		if !ok || in.includeDepth < 0 {
			return notCacheableError("the configuration has a Match that fleet cannot read reliably")
		}
		n, err := countExecCriteria(words)
		f.matchExecCount += n
		return err
	case strings.HasPrefix(lower, "include"):
		words, ok := splitArguments(line, "include")
		if !ok || in.includeDepth < 0 {
			return notCacheableError("the configuration has an Include that fleet cannot read reliably")
		}
		for _, name := range words {
			if err := c.hashIncludedFiles(name, in); err != nil {
				return err
			}
		}
	case strings.HasPrefix(lower, "loglevel"):
		c.setsLogLevel = true
	}

	return nil
}

// hashReferencedEnvVars finds each ${NAME} or $NAME in text and adds the variable's value to the cache key.
func (c *cacheInputs) hashReferencedEnvVars(text string) {
	for {
		_, rest, found := strings.Cut(text, "$")
		if !found {
			return
		}
		text = rest
		name, _, braces := strings.Cut(strings.TrimPrefix(rest, "{"), "}")
		if !braces || rest[0] != '{' {
			name = rest[:len(rest)-len(strings.TrimLeftFunc(rest, isEnvNameRune))]
		}
		value, set := lookupVariable(c.environ, name)
		c.addToDigest("variable", name, value, strconv.FormatBool(set))
	}
}

// refersToOtherUserHome reports whether a word in the line starts with ~NAME. Another account's home directory can
// change even if all local files stay the same.
func refersToOtherUserHome(line string) bool {
	for i := 0; i+1 < len(line); i++ {
		beginsWord := i == 0 || strings.IndexByte(whitespace+"=,", line[i-1]) >= 0
		if line[i] == '~' && isEnvNameRune(rune(line[i+1])) && beginsWord {
			return true
		}
	}
	return false
}

// splitArguments returns the words that follow a line's keyword, split as ssh splits them. ok is false if the line
// does not start with the unquoted keyword, or has an unclosed quote.
func splitArguments(line, keyword string) (words []string, ok bool) {
	rest := strings.Trim(line, whitespace)
	if len(rest) <= len(keyword) || !strings.EqualFold(rest[:len(keyword)], keyword) || !strings.ContainsRune(whitespace+"=", rune(rest[len(keyword)])) {
		return nil, false
	}

	rest = strings.TrimLeft(rest[len(keyword):], whitespace)
	rest = strings.TrimLeft(strings.TrimPrefix(rest, "="), whitespace)
	for rest != "" && rest[0] != '#' {
		var word strings.Builder
		quote := byte(0)
		i := 0
		for ; i < len(rest) && (quote != 0 || (rest[i] != ' ' && rest[i] != '\t')); i++ {
			switch c := rest[i]; {
			case c == '\\' && i+1 < len(rest) && isEscapable(rest[i+1], quote):
				i++
				word.WriteByte(rest[i])
			case quote == 0 && (c == '"' || c == '\''):
				quote = c
			case quote != 0 && c == quote:
				quote = 0
			default:
				word.WriteByte(c)
			}
		}

		if quote != 0 {
			return nil, false
		}

		words = append(words, word.String())
		rest = strings.TrimLeft(rest[i:], " \t")
	}

	return words, true
}

// isEscapable reports whether a backslash before c is an escape character. quote is the open quote, or 0.
func isEscapable(c, quote byte) bool {
	if c == ' ' {
		return quote == 0
	}
	return strings.IndexByte(`'"\`, c) >= 0
}

// countExecCriteria counts the exec criteria in a Match line. It returns an error for a criterion that is unknown or
// depends on the network.
func countExecCriteria(criteria []string) (programs int, err error) {
	for i := 0; i < len(criteria); i++ {
		name, _, hasValue := strings.Cut(strings.ToLower(strings.TrimLeft(criteria[i], "!")), "=")
		switch name {
		case "all", "canonical", "final":
			continue
		case "exec":
			programs++
		case "host", "originalhost", "user", "localuser", "tagged", "version", "sessiontype", "command":
		case "localnetwork":
			return 0, notCacheableError("Match localnetwork depends on the network")
		default:
			return 0, notCacheableError("the configuration has an unknown Match criterion")
		}

		if !hasValue {
			i++
		}
	}

	return programs, nil
}

// hashIncludedFiles finds the files that match one Include argument and adds them to the cache key.
func (c *cacheInputs) hashIncludedFiles(name string, in lineSource) error {
	if name == "" || strings.Contains(name, `\`) {
		return notCacheableError("the configuration has an Include that fleet cannot read reliably")
	}

	names := []string{name}
	in.includeDepth++
	if strings.ContainsAny(name, "%$") {
		// OpenSSH 9.9 and later expand tokens and variables in an Include path, but older versions use the path
		// literally, so add both forms. If fleet expands a token differently from ssh, describeTraceMismatch sees that ssh
		// read an unexpected file, and the result is not cached.
		if strings.Contains(name, "%") && strings.ContainsAny(name, wildcards) {
			return notCacheableError("the configuration has an Include path with both tokens and wildcards")
		}
		in.sshMaySkip = true
		if expanded, err := c.expander.expand(name, tokensCommon, true); err == nil {
			names = append(names, expanded)
		}
	}

	for _, name := range names {
		pattern, err := c.includePath(name, in.isUserConfig)
		if err != nil {
			return err
		}

		files, err := c.globAndHashDirs(pattern)
		if err != nil {
			return err
		}

		for _, path := range files {
			if err := c.hashFileAndIncludes(path, in); err != nil {
				return err
			}
		}
	}

	return nil
}

// includePath returns the absolute name of an included file.
func (c *cacheInputs) includePath(name string, user bool) (string, error) {
	home, _ := lookupVariable(c.environ, "HOME")
	switch {
	case filepath.IsAbs(name):
		return name, nil
	case !user && !strings.HasPrefix(name, "~"):
		return c.systemConfigDir + "/" + name, nil
	case !user || !filepath.IsAbs(home):
		return "", notCacheableError("the configuration includes a file from a home directory whose path fleet does not know")
	case name == "~" || strings.HasPrefix(name, "~/"):
		return home + name[1:], nil
	case strings.HasPrefix(name, "~"):
		return "", notCacheableError("the configuration includes a file from another account's home directory")
	}

	return home + "/.ssh/" + name, nil
}

// globAndHashDirs returns the files that match a pattern. Because ssh may match names differently, it also adds the
// full listing of each searched directory to the digest, so that any new file invalidates the cache.
func (c *cacheInputs) globAndHashDirs(pattern string) ([]string, error) {
	found := []string{""}
	for _, part := range strings.SplitAfter(pattern, "/") {
		name, slash := strings.CutSuffix(part, "/")
		if !strings.ContainsAny(name, wildcards) {
			for i := range found {
				found[i] += part
			}
			continue
		}

		var next []string
		for _, dir := range found {
			names, err := c.listAndHashDir(dir)
			if err != nil {
				return nil, err
			}

			for _, n := range names {
				if strings.HasPrefix(n, ".") && !strings.HasPrefix(name, ".") {
					continue
				}

				fits, err := filepath.Match(strings.ReplaceAll(name, "[!", "[^"), n)
				if err != nil {
					return nil, notCacheableError("the configuration has an Include with an invalid wildcard")
				}
				if fits && slash {
					n += "/"
				}
				if fits {
					next = append(next, dir+n)
				}
			}
		}

		if found = next; len(found) > maxFiles {
			return nil, notCacheableError("there are too many configuration files")
		}
	}

	return found, nil
}

// listAndHashDir returns all names in a directory, and adds them to the digest.
func (c *cacheInputs) listAndHashDir(dir string) ([]string, error) {
	if err := c.recordFileStamp(dir); err != nil {
		return nil, err
	}

	if c.stamps[dir].missing {
		c.addToDigest("missing", dir)
		return nil, nil
	}

	entries, err := os.ReadDir(dir)
	if errors.Is(err, syscall.ENOTDIR) || errors.Is(err, fs.ErrNotExist) {
		c.addToDigest("missing", dir)
		return nil, nil
	}
	if err != nil {
		return nil, notCacheableError("cannot read " + dir)
	}
	if len(entries) > maxFiles {
		return nil, notCacheableError(dir + " has too many files")
	}

	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}

	c.addToDigest("directory", dir, strconv.Itoa(len(names)))
	c.addToDigest(names...)
	return names, nil
}

// describeTraceMismatch compares the files that ssh reports having read with the files that fleet found. It describes
// the first difference, or returns "" if there is none.
func (c *cacheInputs) describeTraceMismatch(t *debugTrace) string {
	if t.ranMatchExec {
		return "Match exec runs a program"
	}

	programs := 0
	for _, name := range t.filesRead {
		if name == "/dev/null" {
			continue
		}

		st, err := os.Stat(name)
		if err != nil {
			return "ssh read " + name + ", which no longer exists"
		}

		s, _ := stampOf(st)
		f := c.files[s.id]
		if f == nil {
			return "ssh also reads " + name
		}

		f.readBySSH = true
		programs += f.matchExecCount
	}

	if t.skippedExecs != programs {
		return "ssh does not report whether it ran a Match exec program"
	}

	for _, f := range c.files {
		if !f.readBySSH && !f.sshMaySkip {
			return "ssh did not read all configuration files"
		}
	}

	for _, pattern := range t.unmatchedIncludes {
		if !c.tracksIncludePattern(pattern) {
			return "ssh looks for a configuration file that fleet does not track: " + pattern
		}
	}

	return ""
}

// tracksIncludePattern reports whether the digest would change if somebody created a file that matches the Include pattern.
func (c *cacheInputs) tracksIncludePattern(pattern string) bool {
	pattern, err := c.includePath(pattern, true)
	if err != nil {
		return false
	}
	if !strings.ContainsAny(pattern, wildcards) {
		return c.stamps[pattern].missing
	}

	again := newCacheInputs(c.environ)
	if _, err := again.globAndHashDirs(pattern); err != nil {
		return false
	}

	for name := range again.stamps {
		if _, known := c.stamps[name]; !known {
			return false
		}
	}

	return true
}

// unchangedSince reports whether the metadata of every file is the same as in "before", an earlier result of
// hashCacheInputs.
func (c *cacheInputs) unchangedSince(before *cacheInputs) bool {
	if len(c.stamps) != len(before.stamps) {
		return false
	}
	for name, s := range c.stamps {
		if before.stamps[name] != s {
			return false
		}
	}
	return true
}

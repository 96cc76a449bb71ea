package sshconfig

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// UserSetting is a User line.
type UserSetting struct{ User, File string }

// UserSearch says which User lines count.
type UserSearch struct {
	// PatternEnding tells a block that is meant for the host from one that fits it by chance, such as Host *.
	PatternEnding string
	// ExtraFiles are read before the user's default configuration.
	ExtraFiles []string
	// Ignored is a user that does not count.
	Ignored string
}

// FindUserFor returns the first User in a Host or Match block that is meant for this host. The result is empty if there is none.
//
// ssh -G cannot tell, because it prints neither the lines that lost nor where a value came from. So this function reads the
// files itself, and skips those that it cannot read.
func (r Resolver) FindUserFor(host string, wanted UserSearch) UserSetting {
	_, accountHome := currentAccount()
	search := userSearch{UserSearch: wanted, host: strings.ToLower(host), home: r.Getenv("HOME"), seen: map[string]bool{}}
	for _, file := range append(slices.Clone(wanted.ExtraFiles), filepath.Join(accountHome, ".ssh", "config")) {
		if found := search.inFile(file, false); found.User != "" {
			return found
		}
	}
	return UserSetting{}
}

type userSearch struct {
	UserSearch
	host, home string
	seen       map[string]bool
}

// inFile searches a file. isInBlock says that a block for the host has included it.
func (s userSearch) inFile(file string, isInBlock bool) UserSetting {
	if s.seen[file] || len(s.seen) >= maxFiles {
		return UserSetting{}
	}
	s.seen[file] = true

	if st, err := os.Stat(file); err != nil || !st.Mode().IsRegular() || st.Size() > maxFileSize {
		return UserSetting{}
	}

	text, _ := os.ReadFile(file)
	for line := range strings.SplitSeq(string(text), "\n") {
		switch keyword, words := splitLine(line, "host", "match", "user", "include"); keyword {
		case "host":
			isInBlock = s.isMeant(words)
		case "match":
			isInBlock = s.isMeantByMatch(words)
		case "user":
			if isInBlock && words[0] != s.Ignored {
				return UserSetting{User: words[0], File: file}
			}
		case "include":
			if found := s.inIncluded(words, isInBlock); found.User != "" {
				return found
			}
		}
	}
	return UserSetting{}
}

// splitLine returns which of the keywords a line has, and at least one argument. For any other line, it returns "".
func splitLine(line string, keywords ...string) (keyword string, arguments []string) {
	for _, keyword := range keywords {
		if arguments, _ := splitArguments(line, keyword); len(arguments) > 0 {
			return keyword, arguments
		}
	}
	return "", nil
}

func (s userSearch) inIncluded(patterns []string, isInBlock bool) UserSetting {
	for _, pattern := range patterns {
		if belowHome, has := strings.CutPrefix(pattern, "~/"); has {
			pattern = filepath.Join(s.home, belowHome)
		} else if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(s.home, ".ssh", pattern)
		}

		files, _ := filepath.Glob(pattern)
		for _, file := range files {
			if found := s.inFile(file, isInBlock); found.User != "" {
				return found
			}
		}
	}
	return UserSetting{}
}

func (s userSearch) isMeant(patterns []string) (isMeant bool) {
	for _, pattern := range patterns {
		pattern, isNegated := strings.CutPrefix(strings.ToLower(pattern), "!")
		fits, _ := path.Match(pattern, s.host)
		if fits && isNegated {
			return false
		}
		if fits && strings.HasSuffix(pattern, s.PatternEnding) {
			isMeant = true
		}
	}
	return isMeant
}

// isMeantByMatch understands only a Match whose single criterion is the host.
func (s userSearch) isMeantByMatch(criteria []string) bool {
	if len(criteria) != 2 || !slices.Contains([]string{"host", "originalhost"}, strings.ToLower(criteria[0])) {
		return false
	}
	return s.isMeant(strings.Split(criteria[1], ","))
}

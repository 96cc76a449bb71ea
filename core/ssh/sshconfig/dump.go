package sshconfig

import (
	"slices"
	"strings"
)

// OptionLine is one line of the output of `ssh -G`: a keyword in lower case and its value. A
// keyword with several values has several lines.
type OptionLine struct{ Keyword, Value string }

// dump is the output of `ssh -G`.
type dump struct {
	lines []OptionLine
}

func parseDump(out string) dump {
	d := dump{lines: make([]OptionLine, 0, strings.Count(out, "\n")+1)}
	for line := range strings.Lines(out) {
		keyword, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		if keyword == "" {
			continue
		}
		keyword = strings.ToLower(keyword)
		d.lines = append(d.lines, OptionLine{keyword, value})
	}
	return d
}

// without returns a copy of the dump that omits the given keywords.
func (d dump) without(keywords ...string) dump {
	return dump{slices.DeleteFunc(slices.Clone(d.lines), func(l OptionLine) bool { return slices.Contains(keywords, l.Keyword) })}
}

// replaceValue replaces the value of a keyword. If the dump does not contain the keyword, it does nothing.
func (d dump) replaceValue(keyword, value string) {
	for i := range d.lines {
		if d.lines[i].Keyword == keyword {
			d.lines[i].Value = value
		}
	}
}

func (d dump) values(keyword string) (values []string) {
	for _, l := range d.lines {
		if l.Keyword == keyword {
			values = append(values, l.Value)
		}
	}
	return values
}

func (d dump) has(keyword string) bool {
	return slices.ContainsFunc(d.lines, func(l OptionLine) bool { return l.Keyword == keyword })
}

// firstValue returns the first value of a keyword, or "".
func (d dump) firstValue(keyword string) string {
	for _, l := range d.lines {
		if l.Keyword == keyword {
			return l.Value
		}
	}
	return ""
}

// valueUnlessNone returns the value of a keyword, or "" if it is "none".
func (d dump) valueUnlessNone(keyword string) string {
	if v := d.firstValue(keyword); !isNone(v) {
		return v
	}
	return ""
}

// isEnabled reports whether a flag is on, in any spelling that ssh accepts.
func (d dump) isEnabled(keyword string) bool {
	v := strings.ToLower(d.firstValue(keyword))
	return v == "yes" || v == "true"
}

func isNone(s string) bool { return strings.EqualFold(s, "none") }

// splitFileList splits a value that lists files on one line. ssh -G puts single spaces between them and quotes
// nothing, so a name with a space looks like two names. splitFileList therefore joins a word to the previous name
// unless the word looks like the start of a path. If the first name is relative, the value is split at every
// space.
func splitFileList(value string) []string {
	pieces := strings.Split(value, " ")
	if !looksLikePathStart(pieces[0]) {
		return strings.Fields(value)
	}

	var out []string
	for _, p := range pieces {
		if len(out) > 0 && !looksLikePathStart(p) {
			out[len(out)-1] += " " + p
			continue
		}
		out = append(out, p)
	}

	return out
}

func looksLikePathStart(s string) bool {
	return isNone(s) || (s != "" && strings.ContainsRune("/~%", rune(s[0]))) || strings.HasPrefix(s, "${")
}

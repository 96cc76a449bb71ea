package signerfile

import (
	"errors"
	"net/url"
	"path"
	"strings"
	"unicode"
	"unicode/utf8"

	"fleet.example/fleet/core/protocol/wire"
)

// packedRightsPrefix begins the name of a script that stands for all rights of a key. Items of the form NAME:VALUE follow,
// separated by commas. The values are escaped as in the query of a URL, so that SanitizeScriptName does not change them.
const packedRightsPrefix = "allow:only:"

// The items that are not options too.
const (
	itemFetch    = "fetch"
	itemOn       = "on"
	itemSelector = "selector"
	itemView     = "view"
)

// packLimitsAsScriptName returns the name of the script that stands for the limits, except for their time.
func packLimitsAsScriptName(limits *wire.SignerLimits) string {
	items := allowlistOptions(limits)
	for _, dir := range limits.FetchDirs {
		items = append(items, option{itemFetch, dir})
	}

	if limits.ViewOnly {
		items = append(items, option{name: itemView})
	}
	if limits.SourceSelector != "" {
		items = append(items, option{itemSelector, limits.SourceSelector})
	}

	for _, tag := range limits.OnMachineTags {
		items = append(items, option{itemOn, tag})
	}

	words := make([]string, len(items))
	for i, item := range items {
		words[i] = item.name + ":" + strings.ReplaceAll(url.QueryEscape(item.value), "~", "%7E")
	}

	return packedRightsPrefix + strings.Join(words, ",")
}

// unpackLimits adds the rights in a result of packLimitsAsScriptName. If it does not understand every item, it adds none
// and returns false, because the unknown item could be a limit.
func unpackLimits(limits *wire.SignerLimits, name string) bool {
	items, isPacked := strings.CutPrefix(name, packedRightsPrefix)
	if !isPacked {
		return false
	}

	next := *limits
	for word := range strings.SplitSeq(items, ",") {
		item, escaped, _ := strings.Cut(word, ":")
		value, err := url.QueryUnescape(escaped)
		if err != nil || addPackedLimit(&next, item, value) != nil {
			return false
		}
	}

	if !(wire.Signer{Limits: &next}).NeedsAccessFeature() {
		return false
	}

	*limits = next
	return true
}

func addPackedLimit(limits *wire.SignerLimits, name, value string) error {
	switch name {
	case optionCommand, optionScript:
		return addLimitValue(limits, name, value)
	case itemFetch:
		limits.FetchDirs = append(limits.FetchDirs, value)
		return CheckFetchDir(value)
	case itemOn:
		limits.OnMachineTags = append(limits.OnMachineTags, value)
	case itemSelector:
		limits.SourceSelector = value
	case itemView:
		limits.ViewOnly = true
	default:
		return errors.New("unknown item")
	}

	return nil
}

// CheckFetchDir returns an error unless a path can be an element of wire.SignerLimits.FetchDirs.
func CheckFetchDir(dir string) error {
	if !path.IsAbs(dir) || path.Clean(dir) != dir || !utf8.ValidString(dir) || strings.ContainsFunc(dir, unicode.IsControl) {
		return errors.New("it must be the absolute path of a directory on the machines, such as /srv/data")
	}
	return nil
}

// IsAtOrBelow reports whether a path is a directory or lies below it. Both must be clean and absolute.
func IsAtOrBelow(file, dir string) bool {
	return file == dir || strings.HasPrefix(file, strings.TrimSuffix(dir, "/")+"/")
}

package nameset

import (
	"slices"
	"strings"
	"unicode"
)

// A near miss is a word that was almost certainly meant for another one. Commands refuse to run because of it, so the rules are
// narrow. In particular, a different number is never a near miss: db2 is not a typo for db1.

// MatchesIgnoringCaseAndPunct reports whether a name or a pattern would match a name if case and punctuation did not count.
func MatchesIgnoringCaseAndPunct(pattern, name string) bool {
	if !HasWildcard(pattern) {
		return lowerLettersOf(pattern) == lowerLettersOf(name) && sameNumbers(pattern, name)
	}

	have := numbersOf(name)
	for number := range strings.FieldsFuncSeq(pattern, func(r rune) bool { return !strings.ContainsRune("0123456789*?", r) }) {
		isWhole := !HasWildcard(number) // an adjacent wildcard can continue the number
		if isWhole && !slices.Contains(have, strings.TrimLeft(number, "0")) {
			return false
		}
	}

	isSignificant := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) || r == '*' || r == '?' }
	// A star beside - or _ stands for a further part of the name, so ci-* is not meant for ci. db1.* may well be meant for db1.
	filled := strings.NewReplacer("-*", "?*", "_*", "?*", "*-", "*?", "*_", "*?").Replace(pattern)
	return Match(lowerAndFilter(filled, isSignificant), lowerAndFilter(name, isSignificant)) && !patternSplitsWord(pattern, name)
}

// patternSplitsWord reports whether a pattern such as old-* or *-old asks for a whole word that is only a part of a word in
// the name, as in oldenburg or harold.
func patternSplitsWord(pattern, name string) bool {
	words := wordsOf(name)
	for part := range strings.SplitSeq(pattern, "*") {
		letters := lowerLettersOf(part)
		isDelimited := strings.TrimFunc(part, unicode.IsPunct) != part
		if isDelimited && letters != "" && !strings.Contains(part, "?") && !spelledByWords(words, letters) {
			return true
		}
	}
	return false
}

// spelledByWords reports whether some consecutive words spell the letters.
func spelledByWords(words []string, letters string) bool {
	for first := range words {
		for last := first; last < len(words); last++ {
			if strings.Join(words[first:last+1], "") == letters {
				return true
			}
		}
	}
	return false
}

// IsSimilarLabelValue reports whether two label values differ only in case and punctuation, or one abbreviates the other,
// as prod and prd abbreviate production.
func IsSimilarLabelValue(a, b string) bool {
	short, long := lowerLettersOf(a), lowerLettersOf(b)
	if len(short) > len(long) {
		short, long = long, short
	}

	switch {
	case !sameNumbers(a, b):
		return false
	case len(short) < 2, len(wordsOf(a)) != len(wordsOf(b)): // db is not short for db-replica
		return short == long
	case strings.HasPrefix(long, short):
		return true
	}

	consonants := long[:1] + lowerAndFilter(long[1:], func(r rune) bool { return !strings.ContainsRune("aeiou", r) })
	return len(short) >= 3 && strings.HasPrefix(consonants, short)
}

// IsMisspelledLabelValue reports whether two label values differ by one typo, in a word of at least four letters. Shorter
// words tell siblings apart, as in us-east-1a and us-east-1b.
func IsMisspelledLabelValue(a, b string) bool {
	const longWord = 4
	wordsA, wordsB := wordsOf(a), wordsOf(b)
	if !sameNumbers(a, b) || len(wordsA) != len(wordsB) {
		return false
	}

	for i, word := range wordsA {
		if other := wordsB[i]; word != other {
			return max(len(word), len(other)) >= longWord && withinOneTypo(word, other) && slices.Equal(wordsA[i+1:], wordsB[i+1:])
		}
	}
	return false
}

// IsSimilarLabelKey reports whether two label keys differ only in case and punctuation, or in one letter of a long word.
func IsSimilarLabelKey(a, b string) bool {
	const longWord = 6
	if !sameNumbers(a, b) {
		return false
	}
	if lowerLettersOf(a) == lowerLettersOf(b) {
		return true
	}
	cutA, cutB := strings.LastIndex(a, ".")+1, strings.LastIndex(b, ".")+1 // group.db is not a long word
	wordA, wordB := lowerLettersOf(a[cutA:]), lowerLettersOf(b[cutB:])
	return a[:cutA] == b[:cutB] && max(len(wordA), len(wordB)) >= longWord && withinOneTypo(wordA, wordB)
}

// withinOneTypo reports whether at most one letter is added, missing, wrong, or swapped with its neighbor.
func withinOneTypo(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	isSwap := len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
	return isSwap || max(len(a), len(b)) <= 1
}

func sameNumbers(a, b string) bool { return slices.Equal(numbersOf(a), numbersOf(b)) }

// numbersOf returns the runs of digits in a word, without leading zeros.
func numbersOf(word string) []string {
	numbers := strings.FieldsFunc(word, func(r rune) bool { return !unicode.IsDigit(r) })
	for i := range numbers {
		numbers[i] = strings.TrimLeft(numbers[i], "0")
	}
	return numbers
}

// wordsOf returns the runs of letters in a name, in lower case.
func wordsOf(name string) []string {
	return strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return !unicode.IsLetter(r) })
}

func lowerLettersOf(word string) string { return lowerAndFilter(word, unicode.IsLetter) }

// lowerAndFilter converts a word to lower case, and removes the other characters.
func lowerAndFilter(word string, keeps func(rune) bool) string {
	return strings.Join(strings.FieldsFunc(strings.ToLower(word), func(r rune) bool { return !keeps(r) }), "")
}

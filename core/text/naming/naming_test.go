package naming

import (
	"regexp"
	"testing"
)

func TestRefusalSuggestsSpellingThatPasses(t *testing.T) { // R18
	for _, word := range []string{"ip-10-0-1-17", "2.14.1.0", "10_0_1_17", "fe80--1", "a-10-0-1-17-b"} {
		err := CheckName(word)
		if err == nil {
			t.Fatalf("%q is accepted", word)
		}
		suggested := regexp.MustCompile(`write it as "(.*)"`).FindStringSubmatch(err.Error())
		if suggested == nil || CheckName(suggested[1]) != nil || CheckLabels(map[string]string{"k": suggested[1]}) != nil {
			t.Errorf("no spelling that passes: %v", err)
		}
	}
}

package helpcodes

import (
	_ "embed"

	"fleet.example/fleet/core/command"
)

//go:embed codes.txt
var codeTable string

// Code explains the code of an error, of a blocker, or of an order's state.
type Code struct{ Name, Meaning, Remedy string }

// Codes returns all codes, sorted by name.
func Codes() (all []Code) {
	for _, row := range parseTable(codeTable) {
		all = append(all, Code{row[0], row[1], row[2]})
	}
	return all
}

// CodeTopic returns the topic `fleet help code`.
func CodeTopic() command.Topic {
	return command.Topic{
		Name:    "code",
		Summary: "what an error, blocker or order code means",
		Text: `fleet help code CODE explains a code and what to do about it. fleet help code lists all codes.
Codes never change, but their messages can. A code that contains a dot, such as acme.licence,
comes from a vendor's plugin.`,
		IndexRows:    func() [][2]string { return namesAndSummaries(codeTable) },
		SubtopicPage: explainCode,
	}
}

func explainCode(name string) (string, error) {
	for _, code := range Codes() {
		if code.Name == name {
			return command.Wrap(name+": "+code.Meaning, "") + "\n\n" + command.Wrap("What to do: "+code.Remedy, "") + "\n", nil
		}
	}
	return "", unknownNameError("code", codeTable, name)
}

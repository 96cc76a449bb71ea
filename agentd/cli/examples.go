package cli

import _ "embed"

// examples holds the examples that each command's help shows. See command.App.Examples for the format.
//
//go:embed examples.txt
var examples string

package phrase

// PullHint is the first remedy for each error that an old checkout can cause.
const PullHint = "if your team's directory is in git, pull it first"

// Go wants an assembly file beside a function without a body: dockerCommands in dockerlib.go.

// `kvctl`: the operator's tool. Its commands are in OperatorCommands.

import Glibc
import OperatorCommands

exit(Program.main(arguments: Array(CommandLine.arguments.dropFirst())))

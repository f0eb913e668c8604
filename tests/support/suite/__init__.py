"""Which tests run where: their costs, their selection, their division among processes, and the plan of CI."""

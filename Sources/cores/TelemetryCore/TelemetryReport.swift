// What a daemon reports about its load and resources.

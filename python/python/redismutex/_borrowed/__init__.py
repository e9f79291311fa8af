"""The undocumented names of other libraries that the package uses: one module for each library.

`base` declares and checks them. A module that a plain lock needs does not import its library.
"""

"""The undocumented names of other libraries that the package uses: one module for each library.

`base` declares and checks them. No module here imports its library when it is imported itself.
"""

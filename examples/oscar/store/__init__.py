"""A django-oscar shop with flash sales from qiang. `glue` connects the two."""
